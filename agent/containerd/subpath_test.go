package containerd

import (
	"errors"
	"io/fs"
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

// TestASubpathIsFoundWithoutOpeningItsFile uses a pipe in place of a device file.
func TestASubpathIsFoundWithoutOpeningItsFile(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	err := errors.Join(os.Mkdir(dir+"/sub", 0o700), unix.Mkfifo(dir+"/pipe", 0o600))
	for link, target := range map[string]string{"sub/up": "../pipe", "chain": "sub/up", "out": "..", "sub/absolute": "/up", "loop": "loop"} {
		err = errors.Join(err, os.Symlink(target, dir+"/"+link))
	}
	if err != nil {
		t.Fatal(err)
	}
	for subpath, want := range map[string]bool{"pipe": true, "chain": true, "out": false, "sub/absolute": false, "loop": false} {
		f, err := (&attachedVolume{dir: dir, subpath: subpath}).openSubpath()
		if (err == nil) != want {
			t.Errorf("%s: got %v, want found %v", subpath, err, want)
		}
		if err != nil {
			continue
		}
		flags, flagsErr := unix.FcntlInt(f.Fd(), unix.F_GETFL, 0)
		info, statErr := f.Stat()
		if err := errors.Join(flagsErr, statErr, f.Close()); err != nil || flags&unix.O_PATH == 0 || info.Mode().Type() != fs.ModeNamedPipe {
			t.Errorf("%s: got %v with the flags %#o and the error %v, want the pipe with O_PATH", subpath, info, flags, err)
		}
	}
}
