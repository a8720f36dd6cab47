// Package bundle unpacks the programs that follow ctl in the one file, and removes those of former versions: containerd, its shim, runc,
// skep-verify and skep-restic. They are a zip archive at the end of the program, with the comment "skep-runtime ID". ID has 16 hexadecimal
// digits, and changes with the programs.
//
// Packages supervisor and verifier start them, and agent/containerd/images puts skep-restic into an image.
//
// Invariants: a directory with the name ID is complete. It stays while a process runs one of its programs, because a
// shim starts the runc of its own directory until its container is removed.
package bundle

import (
	"archive/zip"
	"errors"

	"github.com/skep-project/skep/internal/lazy"
)

// Self is the file of this program, also after an upgrade has replaced it.
const Self = "/proc/self/exe"

// ErrNone means that a program contains no runtime.
var ErrNone = errors.New("this build of ctl contains no container runtime")

// InstallHint is the hint for [ErrNone]. After "go install", its reader has neither the sources nor the docs.
const InstallHint = `this ctl is only a client; a host needs a release, or "make install" in a clone: https://github.com/skep-project/skep/blob/main/docs/install.md`

var (
	comment = lazy.Regexp(`^skep-runtime ([0-9a-f]{16})$`)
	validID = lazy.Regexp(`^[0-9a-f]{16}$`)
)

// Contains reports whether a program contains a runtime.
func Contains(program string) bool {
	archive, err := zip.OpenReader(program)
	if err != nil {
		return false
	}
	defer archive.Close() //nolint:errcheck // only read
	return comment().MatchString(archive.Comment)
}
