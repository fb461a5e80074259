# Cases that consul-template does not decide, by engine.
consul-template:
  - template: '{{range service "web"}}{{.Tags.Contains "v2"}} {{end}}{{key_or_default "gone" "x"}}'
    expect: false true x
  - template: "\uFEFF{{key\r\n\"app/color\"}}"
    expect: blue
  - template: '{{range services}}{{.Name}}={{len (service .Name)}};{{end}}'
    records:
      - {name: v2.db, id: g, node: n1, address: 10.0.0.7, state: up}
      - {name: idle, id: h, node: n1, address: 10.0.0.8, state: up, weight: 0}
    expect: api=1;db=0;idle=0;v2.db=1;web=2;
  - {template: '{{service "web@east"}}', fails: '"@east" in "web@east" is not supported'}
  - {template: '{{keyOrDefault "a@east" "x"}}', fails: is not supported}
  - {template: '{{service "web|up"}}', fails: invalid filter "up"}
  - {template: '{{services "web"}}', fails: takes no name}
  - {template: '{{range service "web"}}{{.Checks}}{{end}}', fails: field Checks}
  - {template: '{{key "gone"}}', fails: 'key does not exist: /gone'}
  - {template: '{{safeLs "gone"}}', fails: no keys below "gone"}
  - {template: '{{mustEnv "EMPTY"}}', fails: EMPTY is empty}
  - {template: '{{1 | divide 0}}', fails: division by zero}
  - {template: '{{loop 99999999999}}', fails: 128 MiB}
  - {template: '{{$a := indent 1000000 "a"}}{{range loop 200}}{{scratch.Set (print .) $a}}{{end}}', fails: 128 MiB}
  - {template: '{{$a := indent 1000000 "a"}}{{range loop 200}}{{scratch.Set "a" $a}}{{end}}ok', expect: ok}
  - {template: '{{define "a"}}{{executeTemplate "a"}}{{end}}{{template "a"}}', fails: 10 levels deep}
gotmpl:
  - template: '{{range services "web" "up"}}{{.hostport}} {{.key}} {{add .port 1}} {{join .tags ","}};{{end}}'
    expect: 10.0.0.1:80 /services/web/a 81 v2,http;10.0.0.2:80 /services/web/b 81 http,v1.0;
  - template: '{{len services}} {{len (services "web")}} {{len (services "" "up, draining")}} {{len (services "" "all")}} {{serviceNames}}'
    expect: 3 2 4 6 [api db web]
  - template: '{{range services "web"}}{{with .meta.zone}}{{.}}{{end}}{{with .container}}{{.name}}{{end}}{{end}}'
    expect: eu west
  - {template: '{{services "web" "" "/other"}}{{serviceNames "/other"}}', expect: '[][]'}
  - {template: '{{services "web" "passing"}}', fails: unknown service state}
  - {template: '{{services "web" "up" "draining"}}', fails: does not start with a slash}
  - {template: '{{range services}}{{.Address}}{{end}}', fails: field Address}
