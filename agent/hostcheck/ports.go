package hostcheck

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/prometheus/procfs"

	"github.com/skep-project/skep/agent/network/overlay"
	"github.com/skep-project/skep/agent/network/router"
	"github.com/skep-project/skep/agent/volume"
	"github.com/skep-project/skep/internal/hostreport"
	"github.com/skep-project/skep/internal/sockets"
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
	return h.dataPortsWith(udpPorts(), router.New(router.Config{RunDir: h.RunDir}).HasKernelPort)
}

// dataPortsWith is dataPorts for a host with the open UDP ports, of which the router has those for which routerHas is true.
func (h Host) dataPortsWith(open []uint16, routerHas func(port uint16) bool) (ports []uint16, isKnown bool) {
	if h.DataPort != 0 {
		return []uint16{h.DataPort}, true
	}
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

// udpPorts returns the UDP ports on which the host listens.
func udpPorts() (ports []uint16) {
	listening, _ := sockets.Listening("udp") // checkPort reports the error
	for _, s := range listening {
		ports = append(ports, s.Local.Port())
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
	if process, found := router.ProcessesWith(inode)[inode]; found {
		if runsSkep(process) {
			return ""
		}
		name, _ := process.Comm() // the process can have ended
		return fmt.Sprintf("the process %s (%d)", name, process.PID)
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

// runsSkep reports whether a process runs this program, or a ctl of another version, also one that an upgrade has replaced.
func runsSkep(process procfs.Proc) bool {
	program, _ := process.Executable() // empty after an error
	self, _ := os.Executable()         // without it, the name decides
	program = strings.TrimSuffix(program, " (deleted)")
	return program != "" && (program == self || filepath.Base(program) == "ctl")
}
