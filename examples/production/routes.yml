tls:
  certificates: [{certFile: /run/secrets/cert, keyFile: /run/secrets/cert}]
http:
  routers:
    shop: {rule: "Host(`shop.example.com`)", service: shop, tls: {}}
    plain: {rule: "PathPrefix(`/`)", service: noop@internal, middlewares: [https]}
    acme: {rule: "PathPrefix(`/.well-known/acme-challenge/`)", service: renew, middlewares: [retry]}
    # Traefik's own route for the health check answers before the certificate is loaded.
    ping: {rule: "Path(`/ping`)", service: ping@internal, entryPoints: [ping], priority: 100}
  middlewares:
    https: {redirectScheme: {scheme: https}}
    retry: {retry: {attempts: 10, initialInterval: 500ms}} # the job has only just started
  services:
    shop: {loadBalancer: {servers: [{url: "http://shop_web:8080"}], serversTransport: fresh}}
    renew: {loadBalancer: {servers: [{url: "http://proxy_renew"}]}}
  serversTransports:
    # The swarm balances connections. With one for each request, a canary gets its share, and a dead host none.
    fresh: {maxIdleConnsPerHost: -1}
