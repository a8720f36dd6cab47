package lab

import (
	"context"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

const (
	postgresUser = 999
	postgresData = "/var/lib/postgresql/data"
)

// postgresEntrypoint creates a database at the first start, and syncs it with its settings. It accepts the
// variables of the public image that the guides use.
const postgresEntrypoint = `#!/bin/sh
set -e
if [ "$1" = postgres ] && [ ! -s "$PGDATA/PG_VERSION" ]; then
	[ -n "$POSTGRES_PASSWORD_FILE" ] || [ "$POSTGRES_HOST_AUTH_METHOD" = trust ] || { echo "the password of the superuser is missing" >&2; exit 1; }
	initdb --no-sync --username=postgres ${POSTGRES_PASSWORD_FILE:+--pwfile="$POSTGRES_PASSWORD_FILE"} --auth-local=trust --auth-host=trust --encoding=UTF8 --no-locale
	echo "host all all all ${POSTGRES_HOST_AUTH_METHOD:-scram-sha-256}" >>"$PGDATA/pg_hba.conf"
	echo "listen_addresses = '*'" >>"$PGDATA/postgresql.conf"
	initdb --sync-only
fi
exec "$@"
`

// postgres builds the image of a database that behaves as the public one.
func postgres(ctx context.Context) (v1.Image, error) {
	const programs, libraries = "usr/lib/postgresql/*/bin/", "usr/lib/postgresql/*/lib/"
	database, err := packageLayer(ctx, "postgresql",
		programs+"postgres", programs+"initdb", programs+"psql", programs+"pg_isready", programs+"pg_dump", programs+"pg_restore",
		programs+"pg_ctl", programs+"pgbench", programs+"pg_basebackup", programs+"pg_amcheck", libraries+"amcheck.so",
		libraries+"plpgsql.so", libraries+"dict_snowball.so", "usr/share/postgresql", "usr/share/zoneinfo/Etc/UTC")
	if err != nil {
		return nil, err
	}
	settings, err := layerOf([]entry{
		file("etc/passwd", 0o644, passwd+"postgres:x:999:999::/var/lib/postgresql:/bin/sh\n"),
		file("etc/group", 0o644, group+"postgres:x:999:\n"),
		file("usr/local/bin/docker-entrypoint.sh", 0o755, postgresEntrypoint),
		directory(postgresData[1:], 0o700, postgresUser),
		directory("var/run/postgresql", 0o2775, postgresUser),
	})
	if err != nil {
		return nil, err
	}
	return extend(ctx, func(c *v1.Config) {
		c.Env = append(c.Env, "PGDATA="+postgresData)
		c.User, c.StopSignal = "postgres", "SIGINT"
		c.Entrypoint, c.Cmd = []string{"docker-entrypoint.sh"}, []string{"postgres"}
		c.Volumes = map[string]struct{}{postgresData: {}}
	}, database, settings)
}
