// Package programs tests what users run: nginx, PostgreSQL and Redis, made from Debian packages, on lab hosts. PostgreSQL
// is created with the commands of docs/how-to/postgresql.md.
//
// It needs the build tag lab. Package integration/internal/lab creates the hosts and the images.
// Its test is long.
package programs
