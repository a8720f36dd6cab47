//go:build !linux

package swarm

import (
	"errors"
	"os"
)

func renameIfFree(*os.Root, string, string) error { return errors.ErrUnsupported }
