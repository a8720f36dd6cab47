package exec

import (
	"fmt"
	"path"
	"slices"

	"github.com/skep-project/skep/cli/iostreams"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// withShellHint adds to the error for a missing shell how to get one. err may be nil.
func withShellHint(err error, start *controlv1.ExecStart) error {
	isShell := slices.Contains([]string{"sh", "ash", "bash"}, path.Base(start.GetCommand()[0]))
	if !isShell || isStatus(err) || iostreams.Code(err) != exitNotFound {
		return err
	}
	return iostreams.WithHint(err, fmt.Sprintf(`if the image has no shell, copy a static one: "ctl cp busybox %s:/dev/busybox", then "ctl exec -it %[1]s /dev/busybox sh"`, start.GetRef()))
}
