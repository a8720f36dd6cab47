package control

import controlv1 "github.com/skep-project/skep/proto/skep/control/v1"

// unbuilt answers Unimplemented for the methods that have no handler yet. Its depth lets each handler take precedence.
type unbuilt struct{ unimplemented }

type unimplemented struct{ controlv1.UnimplementedControlServer }
