# The template, in ../templates.
src: app.env.tera
# The file to write. The path is absolute, so change it if you move this folder.
dest: @DEST@
# The template may read the keys below these paths.
keys: [/app/]
# Variables often hold secrets.
mode: "0600"
# Every line must be NAME=value.
output_format: env
