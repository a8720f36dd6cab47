// Package backups tests that the data of volumes outlives their hosts, with restic, rclone's servers and real databases.
//
// It needs the build tag lab. Package integration/internal/lab creates the hosts.
package backups
