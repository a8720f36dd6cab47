package hostcheck

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/internal/hostreport"
	"github.com/skep-project/skep/internal/installdir"
)

// trialSize is the size of the file that a directory of the daemon must take. With less space, the directory counts as full.
const trialSize = 1 << 20

// checkDirectories writes a file where the daemon has its directories, or will create them. The daemon exits if it cannot write there.
func checkDirectories(_ context.Context, h Host) (results []hostreport.Result, err error) {
	for _, dir := range []string{h.StateDir, h.RunDir} {
		err := tryWriting(installdir.Nearest(dir))
		if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
			err = pathErr.Err // the name of the temporary file does not help
		}
		switch reason := fmt.Sprintf("the daemon cannot write to %s: %v", dir, err); {
		case errors.Is(err, unix.EROFS):
			results = append(results, broken(reason, remountCommand(dir, "rw")))
		case err != nil:
			results = append(results, broken(reason, ""))
		}
	}
	return results, nil
}

func tryWriting(dir string) error {
	f, err := os.CreateTemp(dir, ".skep-check-")
	if err != nil {
		return err
	}
	removeErr := os.Remove(f.Name()) // now, so that an interruption leaves nothing
	_, err = f.Write(make([]byte, trialSize))
	return errors.Join(err, f.Close(), removeErr)
}
