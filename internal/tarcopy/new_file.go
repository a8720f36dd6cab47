package tarcopy

import (
	"crypto/rand"
	"errors"
	"io"
	"os"
)

var errIsDirectory = errors.New("it exists and is a directory")

// temporaryName returns a name for a file that replaces another when it is complete.
func temporaryName() string { return ".ctl-cp-" + rand.Text() }

// fill writes content to an empty file. Its errors lack the name of the file, which the caller adds.
func fill(f *os.File, content io.Reader) error {
	_, err := copyContent(f, content)
	if ofFile, is := err.(*os.PathError); is && ofFile.Path == f.Name() { //nolint:errorlint // only the write
		return ofFile.Err
	}
	return err
}
