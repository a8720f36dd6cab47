// Package clustervolumes serves the methods of the control API for cluster volumes.
package clustervolumes

import controlv1 "github.com/skep-project/skep/proto/skep/control/v1"

// A Server serves the methods of the control API for cluster volumes.
type Server struct{ unbuilt }

type unbuilt struct {
	controlv1.UnimplementedControlServer
}
