# Each result is the output of consul-template 0.41.1, with data.yaml in Consul 1.8.7.
- template: '{{range service "web"}}{{.Node}} {{.ID}} {{.Name}} {{.Address}}:{{.Port}} {{.Tags}} {{.Status}} {{.Weights.Passing}};{{end}}'
  expect: "n1 b web 10.0.0.2:80 [http v1.0] passing 100;n2 a web 10.0.0.1:80 [http v2] passing 100;"
- template: '{{range service "web" "any"}}{{.ID}} {{.Status}};{{end}}'
  expect: "b passing;c critical;a passing;d maintenance;"
- template: '{{range service "web|passing,critical"}}{{.ID}}{{end}} {{range service "web|maintenance"}}{{.ID}}{{end}} {{service "web|warning"}}'
  expect: "bca d []"
- template: '{{range service "v2.web"}}{{.ID}}{{end}} {{range service "v1.0.web"}}{{.ID}}{{end}} {{len (service "HTTP.web")}}'
  expect: "a b 2"
- template: '{{range service "db"}}up{{else}}none{{end}} {{service "gone"}} {{env "UNSET" | service}} {{env "NAME" | service | len}}'
  expect: "none [] [] 2"
- template: '{{range service "web"}}[{{.ServiceMeta.zone}}|{{index .ServiceMeta "rank"}}|{{eq .ServiceMeta.zone ""}}|{{.NodeMeta.x}}]{{end}}'
  expect: "[||true|][eu west|7|false|]"
- template: '{{range services}}{{if ne .Name "consul"}}{{.Name}}{{.Tags}}{{end}}{{end}}'
  expect: "api[http]db[]web[http old v1.0 v2]"
- template: '{{range $tag, $all := service "web" | byTag}}{{$tag}}={{range $all}}{{.ID}}{{end}};{{end}}'
  expect: "http=ba;v1.0=b;v2=a;"
- template: '{{range (services | byTag).http}}{{.Name}};{{end}}{{len (index (services | byTag) "none")}}{{len (services | byTag).none}}'
  expect: "api;web;00"
- template: '{{range $name, $all := service "web" | byMeta "zone,rank|int"}}{{$name}}={{len $all}};{{end}}'
  expect: "_no_zone__00000=1;eu_west_00007=1;"
- template: '{{range service "web"}}{{in .Tags "v2"}} {{.Tags | contains "v"}} {{.Tags | join ","}} {{eq .Port 80}} {{.Port | add 1}};{{end}}'
  expect: "false false http,v1.0 true 81;true false http,v2 true 81;"
- template: '{{$t := (key "json" | parseJSON).tags}}{{range service "web|any"}}{{containsAll $t .Tags}} {{containsAny $t .Tags}} {{containsNone $t .Tags}} {{containsNotAll $t .Tags}};{{end}}'
  expect: "false true false true;false false true true;true true false false;false false true true;"
- template: '{{key "app/color"}} {{key "/app/color"}} [{{key "app/empty"}}{{key ""}}] {{keyExists "app/empty"}} {{keyExists "app/db"}}'
  expect: "blue blue [] true false"
- template: '{{keyOrDefault "app/color" "x"}} {{keyOrDefault "app/empty" "y"}} {{keyOrDefault "gone" "z"}}'
  expect: "blue y z"
- template: '{{range ls "app"}}{{.Path}} {{.Key}}={{.Value}};{{end}} {{ls "gone"}} {{ls ""}} {{len (safeLs "/app/")}}'
  expect: "app/color color=blue;app/empty empty=; [] [] 2"
- template: '{{range ls "odd*"}}{{.Value}}{{end}}'
  expect: "say \"a\"\n{{ b }}"
- template: '{{range tree "app"}}{{.Path}} {{.Key}}={{.Value}};{{end}} {{len (safeTree "app/db/")}}'
  expect: "app/color color=blue;app/db-old/host db-old/host=o;app/db/host db/host=h;app/db/pool/max db/pool/max=3;app/empty empty=; 2"
- template: '{{range $folder, $pairs := tree "app" | byKey}}{{$folder}}:{{range $pairs}}{{.Key}}={{.Value}},{{end}}{{end}}'
  expect: "db:host=h,pool/max=3,db-old:host=o,"
- template: '{{tree "app" | explode | toJSON}} {{(tree "app" | explode).gone}} {{tree "app/db/pool" | explode | toJSONPretty}}'
  expect: "{\"color\":\"blue\",\"db\":{\"host\":\"h\",\"pool\":{\"max\":\"3\"}},\"db-old\":{\"host\":\"o\"},\"empty\":\"\"} <no value> {\n  \"max\": \"3\"\n}"
- template: '[{{env "UNSET"}}] [{{envOrDefault "EMPTY" "x"}}] {{envOrDefault "UNSET" "y"}} {{mustEnv "NAME"}}'
  expect: "[] [] y web"
- template: '{{scratch.Key "a"}} {{scratch.Get "a"}} {{range loop 3}}{{scratch.Set "a" .}}{{scratch.SetX "b" .}}{{end}}{{scratch.Get "a"}} {{scratch.Get "b"}} {{scratch.Key "a"}}'
  expect: "false <no value> 2 0 true"
- template: '{{scratch.MapSet "a" "z" 1}}{{scratch.MapSet "a" "y" 2}}{{scratch.MapSetX "a" "z" 3}}{{scratch.MapValues "a"}} {{scratch.Get "a"}} {{scratch.MapValues "b"}}'
  expect: "[2 1] map[y:2 z:1] []"
- template: '{{define "t"}}<{{.}}>{{scratch.Set "s" 1}}{{end}}{{executeTemplate "t" "a" | toUpper}} {{scratch.Get "s"}} {{template "t" 2}}'
  expect: "<A> 1 <2>"
- template: '{{range $i := loop 2 5}}{{$i}}{{end}} {{range key "app/db/pool/max" | loop}}{{.}}{{end}} {{range loop 3 1}}x{{end}}'
  expect: "234 012 "
- template: '{{" a,b, " | split ","}} {{" " | split "," | len}} {{"a-b-c" | replaceAll "-" "_"}} {{"abc" | contains "bc"}} {{"AB" | toLower}}'
  expect: "[a b ] 0 a_b_c true ab"
- template: '{{"url=/a" | regexReplaceAll "^url=(.*)$" "${1}/"}} {{"a/b" | regexMatch "^a\\/"}}'
  expect: "/a/ true"
- template: '{{"/a/" | trim "/"}} {{"aab" | trimPrefix "a"}} {{"abb" | trimSuffix "b"}} [{{" a\n" | trimSpace}}] {{"a\n\nb\n" | indent 2}}'
  expect: "a ab ab [a]   a\n\n  b\n"
- template: '{{parseBool "T"}} {{parseBool ""}} {{parseInt "-07"}} {{parseInt ""}} {{parseFloat "1.50"}} {{parseJSON ""}} {{gt (parseInt "3") 2}}'
  expect: "true false -7 0 1.5 map[] true"
- template: '{{$p := (key "json" | parseJSON).ports}}{{in $p 80}} {{in $p 80.0}} {{range $p}}{{add 1 .}};{{end}}'
  expect: "false true 81;444;"
- template: '{{7 | subtract 2}} {{7 | multiply 2}} {{7 | divide 2}} {{7 | divide 2.0}} {{7 | modulo 4}} {{minimum 7 2}} {{maximum 7 2.5}}'
  expect: "5 14 3 3.5 3 2 7"
- template: '{{base64Encode "a?"}} {{base64Decode "YT8="}} {{sha256Hex "a"}}'
  expect: "YT8= a? ca978112ca1bbdcafac231b39a23dc4da786eff8147c4e72b9807785afee48bb"
- template: '{{timestamp | regexReplaceAll "\\d" "0"}} {{timestamp "MST"}} {{timestamp "unix" | regexMatch "^\\d+$"}}'
  expect: "0000-00-00T00:00:00Z UTC true"
