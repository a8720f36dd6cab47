package exec

import (
	"context"

	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// A DiskObject is something that takes space on a disk of this node.
type DiskObject struct {
	// About names the object. It has no size yet.
	About *dispatchv1.DiskObject
	// Dir is a directory on the same file system.
	Dir string
	// Measure returns the size. With an error, it returns what it has counted until then.
	Measure func(ctx context.Context) (DiskSize, error)
}

// A DiskSize is the space and the number of inodes that an object takes.
type DiskSize struct{ Bytes, Files uint64 }
