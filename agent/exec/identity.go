package exec

import (
	"context"

	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	workloadv1 "github.com/skep-project/skep/proto/skep/workload/v1"
)

// Identities keep the certificates of the containers whose services have an identity. Its methods are safe for concurrent use.
//
// A runtime calls Attach before it starts such a container, and Detach after the end of any container, but never both at once.
type Identities interface {
	// Files returns the path of the directory that the container of a task must not change. There is one from Attach to Detach.
	Files(task id.ID) string
	// Attach creates the directory, in place of any former one, and waits until it has a new certificate.
	Attach(ctx context.Context, task id.ID, settings *modelv1.ServiceIdentity, owners *workloadv1.Owners) error
	// Detach ends the renewals and deletes the keys of a task. It returns nil if the task has none.
	Detach(task id.ID) error
}
