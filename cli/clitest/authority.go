package clitest

import "github.com/skep-project/skep/manager/control"

// authority is the CA of the swarm.
type authority struct{}

// startAuthority leaves the swarm without a CA.
func (*Swarm) startAuthority(*control.Config) {}
