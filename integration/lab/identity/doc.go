// Package identity tests the identities of services on lab hosts: with the commands of docs/how-to/service-identity.md, and with
// two services that connect through go-spiffe. The test program is also their program.
//
// It needs the build tag lab. Outside the long tier, no test waits for a renewal.
package identity
