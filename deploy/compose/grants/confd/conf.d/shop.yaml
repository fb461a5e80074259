src: shop.env.tera
dest: /config/shop.env
keys: [/shop/]
