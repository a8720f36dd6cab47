package contexts

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"strings"

	"github.com/Microsoft/go-winio"
	"golang.org/x/sys/windows"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/shell"
)

const (
	// pipeAddress precedes the name of a pipe for docker, and pipeDir for Windows.
	pipeAddress = "npipe:////./pipe/"
	pipeDir     = `\\.\pipe\`
	// pipeBuffer is the buffer of each direction, in bytes. A writer waits while it is full.
	pipeBuffer = 64 << 10
)

func dockerUsage() string {
	return "listen at `ADDRESS`, such as " + pipeAddress + "skep (default: a pipe with the id of this user)"
}

// dockerPath returns the path of the named pipe for the flag --docker.
func dockerPath(address string, _ func(string) string) (string, error) {
	if address == "" {
		user, err := userID()
		return pipeDir + "skep-" + user, err
	}
	name, ok := strings.CutPrefix(address, pipeAddress)
	if !ok || !shell.IsPlain(name) {
		return "", iostreams.UsageError("--docker %q: want %sNAME", address, pipeAddress)
	}
	return pipeDir + name, nil
}

// listen creates a named pipe that only this user can open, and only from this machine. It fails if the pipe exists.
func listen(path string) (net.Listener, error) {
	user, err := userID()
	if err != nil {
		return nil, err
	}
	l, err := winio.ListenPipe(path, &winio.PipeConfig{
		SecurityDescriptor: "D:P(A;;GA;;;" + user + ")",
		MessageMode:        true, // docker ends the input of a program with an empty message
		InputBufferSize:    pipeBuffer,
		OutputBufferSize:   pipeBuffer,
	})
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, fs.ErrExist) {
		return nil, fmt.Errorf("another process listens at %s: choose another pipe", path)
	}
	return l, err
}

// userID returns the security identifier of this process's user.
func userID() (string, error) {
	token, err := windows.GetCurrentProcessToken().GetTokenUser()
	if err != nil {
		return "", fmt.Errorf("get the user of this process: %w", err)
	}
	return token.User.Sid.String(), nil
}

// setDockerHost returns the command of PowerShell after which docker uses the pipe.
func setDockerHost(path string) string {
	return "$env:DOCKER_HOST = '" + pipeAddress + strings.TrimPrefix(path, pipeDir) + "'"
}
