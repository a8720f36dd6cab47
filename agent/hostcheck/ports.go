package hostcheck

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-project/skep/agent/network/overlay"
	"github.com/skep-project/skep/agent/network/router"
	"github.com/skep-project/skep/agent/volume"
	"github.com/skep-project/skep/internal/hostreport"
)

// This file looks for other programs on the ports between nodes. It reads the sockets of the host and does not bind the ports,
// because a daemon could need one at that moment.

// defaultManagerPort is the TCP port of a manager without --listen-addr.
const defaultManagerPort = 2377

func checkManagerPort(_ context.Context, h Host) hostreport.Result {
	return h.checkPort("tcp", defaultManagerPort, func(taken string) hostreport.Result {
		return limited("the default port of managers", taken+`; stop it, or give "ctl swarm init" and "ctl swarm join" another port with --listen-addr`, "")
	})
}

func checkDataPort(_ context.Context, h Host) hostreport.Result {
	return h.checkPort("udp", cmp.Or(h.DataPort, overlay.WireGuardPort), func(taken string) hostreport.Result {
		return h.dataPortResult(taken, router.New(router.Config{RunDir: h.RunDir}).HasKernelPort)
	})
}

// dataPortResult returns the result for a host on which another program has the port of the data path, or the default port if that
// of the swarm is not known. routerHas reports whether the router of this host has a UDP port.
func (h Host) dataPortResult(taken string, routerHas func(port uint16) bool) hostreport.Result {
	const remedy = `stop it, or choose another port for all hosts with --data-path-port of "ctl swarm init" or "ctl swarm update"`
	unlessOtherPort := taken + ", so containers reach other nodes only if the swarm has another port; " + remedy
	switch {
	case h.DataPort != 0:
		return broken(taken+", so containers do not reach other nodes; "+remedy, "")
	case slices.ContainsFunc(h.udpPorts(), routerHas):
		return works()
	case h.InSwarm: // the daemon repeats the check when it knows the port
		return limited("the default port of networks", unlessOtherPort, "")
	}
	return broken(unlessOtherPort, "")
}

// unconnectedSocket matches the local port of a socket without a peer in /proc/net/udp or /proc/net/udp6.
var unconnectedSocket = regexp.MustCompile(`(?m)^ *\d+: [0-9A-F]+:([0-9A-F]{4}) 0+:0000 `)

// udpPorts returns the UDP ports on which the host listens.
func (h Host) udpPorts() (ports []uint16) {
	for _, match := range unconnectedSocket.FindAllStringSubmatch(h.read("/proc/net/udp")+"\n"+h.read("/proc/net/udp6"), -1) {
		port, _ := strconv.ParseUint(match[1], 16, 16) // the pattern allows only valid numbers
		ports = append(ports, uint16(port))
	}
	slices.Sort(ports)
	return slices.Compact(ports)
}

func checkVolumePort(_ context.Context, h Host) hostreport.Result {
	return h.checkPort("tcp", volume.MovePort, func(taken string) hostreport.Result {
		return limited(`"ctl volume move" from this host`, taken+"; stop it before you move a volume", "")
	})
}

// checkPort returns the result of problem if another program than Skep uses the port. taken is a sentence that names the program.
func (h Host) checkPort(protocol string, port uint16, problem func(taken string) hostreport.Result) hostreport.Result {
	inodes, err := router.SocketsAt(protocol, port)
	if err != nil {
		return unchecked(err)
	}
	for _, inode := range inodes {
		if user := h.otherUser(protocol, port, inode); user != "" {
			return problem(fmt.Sprintf("%s uses %s port %d", user, strings.ToUpper(protocol), port))
		}
	}
	return works()
}

// otherUser names what has a socket, or returns "" if Skep has it or the socket is closed by now.
func (h Host) otherUser(protocol string, port uint16, inode string) string {
	if process := processWith(inode); process != "" {
		if runsSkep(process) {
			return ""
		}
		return fmt.Sprintf("the process %s (%s)", h.read(process+"/comm"), filepath.Base(process))
	}
	if open, _ := router.SocketsAt(protocol, port); !slices.Contains(open, inode) { // the list could be read a moment ago
		return ""
	}
	switch {
	case protocol == "tcp":
		return "a process outside this PID namespace"
	case router.New(router.Config{RunDir: h.RunDir}).HasKernelPort(port):
		return ""
	}
	return "another WireGuard or VXLAN link"
}

// processWith returns the directory in /proc of a process that has the socket, or "".
func processWith(inode string) string {
	processes, _ := filepath.Glob("/proc/[0-9]*") // the pattern is valid
	for _, process := range processes {
		files, _ := os.ReadDir(process + "/fd") // a process can end at any time
		for _, f := range files {
			if target, _ := os.Readlink(process + "/fd/" + f.Name()); target == "socket:["+inode+"]" {
				return process
			}
		}
	}
	return ""
}

// runsSkep reports whether a process runs this program, or a ctl of another version, also one that an upgrade has replaced.
func runsSkep(process string) bool {
	program, err := os.Readlink(process + "/exe")
	self, _ := os.Executable() // without it, the name decides
	program = strings.TrimSuffix(program, " (deleted)")
	return err == nil && (program == self || filepath.Base(program) == "ctl")
}
