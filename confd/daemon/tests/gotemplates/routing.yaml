NODENAME: n1
/bgp/host/n1/ip: 10.0.0.1
/bgp/host/n2/ip: 10.0.0.2
/bgp/host/n3/ip: 10.0.0.3
/bgp/host/n3/options: '{"skip": false}'
/bgp/host/n4/ip: 10.0.0.4
/bgp/host/n4/options: '{"skip": true}'
