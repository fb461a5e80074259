/members/pg-a: '{"conn_url":"postgres://10.1.0.1:5432/postgres","api_url":"http://10.1.0.1:8008/patroni","role":"master"}'
/members/pg-b: '{"conn_url":"postgres://user@10.1.0.2:5432/postgres","api_url":"http://10.1.0.2:8009/patroni"}'
