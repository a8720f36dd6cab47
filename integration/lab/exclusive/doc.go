// Package exclusive tests exclusive services on lab hosts: the containers of four replicas write to a shared file while hosts,
// managers and processes fail, and no two of a replica may write at once. A PostgreSQL has its data on shared storage,
// as in docs/how-to/exclusive-services.md.
//
// Outside the long tier, the leases are shorter than the defaults, and there is no database.
//
// It needs the build tag lab. Package integration/internal/lab creates the hosts and the images.
package exclusive
