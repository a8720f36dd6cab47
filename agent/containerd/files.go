package containerd

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"strings"

	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// taskDir returns the directory of a task's own files.
func (r *Runtime) taskDir(id string) string {
	return filepath.Join(r.cfg.StateDir, "tasks", id)
}

// logFile returns the file for the output of a task.
func (r *Runtime) logFile(id string) string { return filepath.Join(r.taskDir(id), "log") }

// writeFiles writes the files for name resolution into the task's directory and returns
// their mounts. A container on the host's network, whose ns is nil, gets the host's names, and
// the host's name servers unless its service sets others.
func (r *Runtime) writeFiles(s exec.Spec, c *modelv1.ContainerSpec, ns *exec.NetworkNamespace) ([]specs.Mount, error) {
	dir := r.taskDir(s.Task.String())
	hostname := orDefault(c.GetHostname(), s.Task.Short())
	hosts, err := hostsFile(hostname, ns, c.GetHosts())
	if err != nil {
		return nil, taskstate.Reject(err)
	}
	mounts := []specs.Mount{
		readOnly(filepath.Join(dir, "hosts"), "/etc/hosts"),
		readOnly(filepath.Join(dir, "hostname"), "/etc/hostname"),
	}
	err = errors.Join(writeChanged(mounts[0].Source, hosts), writeChanged(mounts[1].Source, hostname+"\n"))
	if err != nil {
		return nil, err
	}
	resolv, err := resolvFile(dir, c.GetDns(), ns)
	if err != nil {
		return nil, err
	}
	return append(mounts, readOnly(resolv, "/etc/resolv.conf")), nil
}

// writeChanged writes a file that the container's users can read. It leaves a file with this text alone, so that a created
// container starts on a full disk. A running container never sees the file empty.
func writeChanged(path, text string) error {
	if old, err := os.ReadFile(path); err == nil && string(old) == text {
		return nil
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	if _, err = f.WriteString(text); err == nil {
		err = f.Truncate(int64(len(text)))
	}
	return errors.Join(err, f.Close())
}

func readOnly(source, target string) specs.Mount {
	return specs.Mount{Type: "bind", Source: source, Destination: target,
		Options: []string{"bind", "rprivate", "ro", "nosuid", "nodev", "noexec"}}
}

// hostsFile returns a container's hosts file: the names of its network, its own name, and
// the service's extra entries, each "ADDRESS NAME..." or "NAME:ADDRESS".
func hostsFile(hostname string, ns *exec.NetworkNamespace, extra []string) (string, error) {
	var hosts string
	gateway := netip.AddrFrom4([4]byte{127, 0, 0, 1})
	if ns != nil {
		hosts, gateway = ownHosts(hostname, ns.Addresses), ns.Host
	} else {
		shared, err := sharedHosts(hostname)
		if err != nil {
			return "", err
		}
		hosts = shared
	}
	for _, entry := range extra {
		line, err := hostsLine(entry, gateway)
		if err != nil {
			return "", err
		}
		hosts += line
	}
	return hosts, nil
}

// sharedHosts returns the names for a container on the host's network: the host's hosts file
// and the container's own name.
func sharedHosts(hostname string) (string, error) {
	host, err := os.ReadFile("/etc/hosts")
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}
	if len(host) == 0 {
		host = []byte("127.0.0.1\tlocalhost\n::1\tlocalhost\n")
	}
	return strings.TrimRight(string(host), "\n") + "\n127.0.1.1\t" + hostname + "\n", nil
}

// ownHosts returns the names for a container with addresses of its own. As in Docker, a host
// name with a domain is also known without it.
func ownHosts(hostname string, addresses []netip.Addr) string {
	if short, _, found := strings.Cut(hostname, "."); found {
		hostname += " " + short
	}
	hosts := "127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n"
	for _, a := range addresses {
		hosts += a.String() + "\t" + hostname + "\n"
	}
	return hosts
}

// hostsLine returns the line for an extra entry. gateway is the address at which the container reaches its host.
func hostsLine(entry string, gateway netip.Addr) (string, error) {
	fields := strings.Fields(entry)
	if len(fields) == 1 {
		name, address, _ := strings.Cut(fields[0], ":")
		fields = []string{strings.Trim(address, "[]"), name}
	}
	if len(fields) < 2 || fields[1] == "" {
		return "", fmt.Errorf("host entry %q: want \"ADDRESS NAME\" or \"NAME:ADDRESS\"", entry)
	}
	if fields[0] == clusterspec.HostGateway {
		fields[0] = gateway.String()
	}
	if _, err := netip.ParseAddr(fields[0]); err != nil {
		return "", fmt.Errorf("host entry %q: %w", entry, err)
	}
	return fields[0] + "\t" + strings.Join(fields[1:], " ") + "\n", nil
}
