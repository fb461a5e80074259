/hosts/10.0.0.1/name: WEB.local
/hosts/10.0.0.12/down: x
/hosts/10.0.0.12/name: Db.local
"/hosts/fd00::100/name": V6
