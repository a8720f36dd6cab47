package stack

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"github.com/skep-project/skep/cli/spec"
	"github.com/skep-project/skep/internal/textfile"
)

// Many settings can name the same file or variable, so each use counts. A stack above a limit is refused.
const (
	// maxEnvironmentBytes limits the environment files, and the variables that settings name.
	maxEnvironmentBytes = 32 << 20
	// maxDataBytes limits the files of secrets and configs.
	maxDataBytes = maxStackBytes
)

// maxData is more than a secret or config may have, so that the error names the limit.
const maxData = 2 << 20

// inputs reads the files and variables that the settings of a stack name. Beyond a limit, all of them are empty.
type inputs struct {
	lookup func(name string) (string, bool)
	warn   func(text string)
	// environmentBytes and dataBytes count what was read.
	environmentBytes, dataBytes int
}

// err returns an error if a limit is exceeded.
func (in *inputs) err() error {
	switch {
	case in.environmentBytes > maxEnvironmentBytes:
		return fmt.Errorf("the stack takes more than %d MiB from variables and from files under env_file; each use counts", maxEnvironmentBytes>>20)
	case in.dataBytes > maxDataBytes:
		return fmt.Errorf("the files of the stack's secrets and configs have more than %d MiB; create the large ones with their own commands, and declare them with external: true", maxDataBytes>>20)
	}
	return nil
}

func (in *inputs) lookupEnv(name string) (string, bool) {
	value, set := in.lookup(name)
	if in.environmentBytes += len(value); in.err() != nil {
		return "", set
	}
	return value, set
}

// envFile returns the variables of an environment file.
func (in *inputs) envFile(path string, required bool) ([]string, error) {
	if _, err := os.Stat(path); !required && errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return spec.EnvFile(spec.Host{LookupEnv: in.lookupEnv, ReadFile: in.envText, Warn: in.warn}, path)
}

func (in *inputs) envText(path string, limit int) ([]byte, error) {
	if err := in.err(); err != nil {
		return nil, err
	}
	text, err := textfile.Read(path, limit)
	in.environmentBytes += len(text)
	return text, err
}

// data returns the bytes of the file of a secret or config.
func (in *inputs) data(path string) ([]byte, error) {
	if err := in.err(); err != nil {
		return nil, err
	}
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, maxData))
	in.dataBytes += len(data)
	return data, err
}
