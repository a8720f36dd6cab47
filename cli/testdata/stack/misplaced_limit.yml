services:
  db:
    image: postgres:17
    ports:
      - {published: 5432, target: 5432, from: 192.168.7.0/24}
