FROM scratch
COPY api /api
ENTRYPOINT ["/api"]
