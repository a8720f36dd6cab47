# test: a tool for hosts has settings that no admin can allow
services:
  web:
    image: dashboard
    networks: [back]
    volumes: ["/var/run/docker.sock:/var/run/docker.sock"]
    deploy:
      placement:
        constraints: [node.role == manager] # change
      labels:
        - traefik.enable=true
        - traefik.http.routers.admin.rule=Host(`admin.example.com`) # change
        - traefik.port=8080 # change
  probe:
    image: probe
    volumes: ["/:/host:ro"]
    deploy: {mode: global}
networks:
  back:
    ipam: {config: [{subnet: 172.16.2.0/24}]} # change
