services:
  db:
    image: postgres:17
    ports:
      - published: 5432
        target: 5432
        x-skep:
          from: ["${OFFICE:-192.168.7.0/24}", "fd00::/8"]
      - 127.0.0.1:9187:9187
      - "[::1]:9187:9187"
