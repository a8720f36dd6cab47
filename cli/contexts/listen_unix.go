//go:build unix

package contexts

import (
	"net"
	"os"
	"path/filepath"
	"runtime"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/dockerapi"
	"github.com/skep-project/skep/cli/iostreams"
)

// runtimeVariable returns the variable with the user's own directory for sockets.
func runtimeVariable() string {
	if runtime.GOOS == "darwin" {
		return "TMPDIR"
	}
	return "XDG_RUNTIME_DIR"
}

func dockerUsage() string {
	return "listen at `ADDRESS`, such as unix:///home/me/docker.sock (default: skep/docker.sock in " + runtimeVariable() + ")"
}

// dockerPath returns the path of the socket for the flag --docker.
func dockerPath(address string, getenv func(string) string) (string, error) {
	if address == "" {
		runtimeDir := getenv(runtimeVariable())
		if !filepath.IsAbs(runtimeDir) {
			return "", iostreams.WithHint(iostreams.UsageError("context serve: no directory for the socket, because %s is not set", runtimeVariable()),
				"choose a socket with --docker unix://PATH")
		}
		dir := filepath.Join(runtimeDir, "skep")
		return filepath.Join(dir, "docker.sock"), os.MkdirAll(dir, 0o700)
	}
	hosts, err := conn.ParseHosts(address)
	if err != nil {
		return "", err
	}
	if len(hosts) != 1 || hosts[0].Path == "" {
		return "", iostreams.WithHint(iostreams.UsageError("--docker %q: want unix://PATH", address),
			"a TCP port would give your permissions to every program that reaches it")
	}
	return hosts[0].Path, nil
}

// listen opens a socket that only this user can use.
func listen(path string) (net.Listener, error) { return dockerapi.Listen(path, 0o600) }

// setDockerHost returns the shell command after which docker uses the socket.
func setDockerHost(path string) string { return "export DOCKER_HOST=unix://" + path }
