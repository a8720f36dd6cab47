# test: an admin can allow ports, paths, a shared network, a host name and more memory
services:
  app:
    image: forum:${TAG}
    env_file: /srv/forum/app.env
    networks: [default, proxy]
    ports: ["8080:80", {target: 25, published: 25, mode: host}]
    volumes: ["/srv/forum/uploads:/uploads", "/etc/localtime:/etc/localtime:ro"]
    configs: [theme]
    deploy:
      resources: {limits: {memory: 48G}}
      labels:
        traefik.enable: "true"
        traefik.http.routers.forum.rule: Host(`${DOMAIN?}`)
        traefik.http.routers.forum.middlewares: https-redirect
  db:
    image: db
    secrets: [forum_password]
    volumes: ["data:/data"]
    deploy:
      resources: {limits: {memory: 48G}}
networks:
  proxy: {external: true}
configs:
  theme: {file: ./themes/dark.css}
secrets:
  forum_password: {external: true}
volumes:
  data:
    driver_opts: {type: none, o: bind, device: /srv/forum/db}
