/config: '{"debug": true, "labels": {"appName": "shop", "tier": "web"}}'
/script: "set -e\nrun"
