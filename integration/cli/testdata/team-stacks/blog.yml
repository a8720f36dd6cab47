# test: a secret or config of others has one remedy, however many services use it
services:
  app:
    image: blog
    ports: ["8000:80"]
    secrets: [password, key]
    configs: [settings]
  db:
    image: db
    secrets: [password]
secrets:
  key: {file: ./key, name: signing-key} # change
  password: {external: true} # change
configs:
  settings: {external: true} # change
