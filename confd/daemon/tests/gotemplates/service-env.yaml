DB_DRIVER: pgsql
DB_TLS: "on"
DB_PORT: ""
/debug: "1"
/db/host: db.internal
