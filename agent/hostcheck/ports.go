package hostcheck

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-project/skep/agent/network/overlay"
	"github.com/skep-project/skep/agent/network/router"
	"github.com/skep-project/skep/agent/volume"
	"github.com/skep-project/skep/internal/hostreport"
	"github.com/skep-project/skep/internal/lazy"
)

// This file looks for other programs on the ports between nodes. It reads the sockets of the host and does not bind the ports,
// because a daemon could need one at that moment.

// defaultManagerPort is the TCP port of a manager without --listen-addr.
const defaultManagerPort = 2377

func checkManagerPort(_ context.Context, h Host) hostreport.Result {
	if h.IsWorker {
		return works()
	}
	return h.checkPort("tcp", cmp.Or(h.ManagerPort, defaultManagerPort), func(taken string) hostreport.Result {
		return limited("the port of managers", taken+`; stop it, or give "ctl swarm init" and "ctl swarm join" another port with --listen-addr`, "")
	})
}

// dataPorts returns the UDP ports that the data path of the host can have. One port with isKnown false is the default of a new swarm.
// A worker learns the port only with its first task, so until then its swarm can have the default with or without encryption.
func (h Host) dataPorts() (ports []uint16, isKnown bool) {
	return h.dataPortsWith(router.New(router.Config{RunDir: h.RunDir}).HasKernelPort)
}

// dataPortsWith is dataPorts for a router that has the UDP ports for which routerHas is true.
func (h Host) dataPortsWith(routerHas func(port uint16) bool) (ports []uint16, isKnown bool) {
	if h.DataPort != 0 {
		return []uint16{h.DataPort}, true
	}
	open := h.udpPorts()
	switch i := slices.IndexFunc(open, routerHas); {
	case i >= 0:
		return open[i : i+1], true
	case h.IsWorker:
		return []uint16{overlay.WireGuardPort, overlay.VXLANPort}, false
	}
	return []uint16{overlay.WireGuardPort}, false
}

// defaultDataPorts explains the result of dataPorts if the port is not known.
const defaultDataPorts = "a swarm uses UDP port 51820, or 4789 without encryption, unless it has chosen another port"

func checkDataPort(_ context.Context, h Host) (results []hostreport.Result, err error) {
	const remedy = `; stop it, or choose another port for all hosts with --data-path-port of "ctl swarm init" or "ctl swarm update"`
	ports, isKnown := h.dataPorts()
	for _, port := range ports {
		r := h.checkPort("udp", port, func(taken string) hostreport.Result {
			unlessOtherPort := taken + ", so containers reach other nodes only if the swarm has another port"
			switch {
			case isKnown:
				return broken(taken+", so containers do not reach other nodes"+remedy, "")
			case len(ports) == 1:
				return broken(unlessOtherPort+remedy, "")
			}
			return limited("a default port of networks", unlessOtherPort+" ("+defaultDataPorts+")"+remedy, "")
		})
		if r != works() {
			results = append(results, r)
		}
	}
	return results, nil
}

// unconnectedSocket matches the local port of a socket without a peer in /proc/net/udp or /proc/net/udp6.
var unconnectedSocket = lazy.Regexp(`(?m)^ *\d+: [0-9A-F]+:([0-9A-F]{4}) 0+:0000 `)

// udpPorts returns the UDP ports on which the host listens.
func (h Host) udpPorts() (ports []uint16) {
	for _, match := range unconnectedSocket().FindAllStringSubmatch(h.read("/proc/net/udp")+"\n"+h.read("/proc/net/udp6"), -1) {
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
