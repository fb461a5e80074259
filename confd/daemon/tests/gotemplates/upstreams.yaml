/apps/shop/hosts/1: 10.0.0.1:80
/apps/shop/hosts/2: 10.0.0.2:80
/apps/shop/aliases/store: ""
/apps/blog/name/x: y
/platform/domain: example.org
