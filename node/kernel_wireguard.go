package node

import (
	"context"
	"errors"
	"io/fs"
	"os"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/skep-project/skep/internal/rpc"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// wireguardModule exists if the kernel has WireGuard, also if it is built in. A node has made the kernel load the module when it
// became a member.
const wireguardModule = "/sys/module/wireguard"

// warnOfKernel adds a warning to the answer of a call if the kernel has no WireGuard.
func (mem *member) warnOfKernel(ctx context.Context) {
	// In these cases the module would change nothing.
	if cfg := mem.node.cfg; cfg.FIPS || cfg.TunnelOnly || os.Geteuid() != 0 {
		return
	}
	if _, err := os.Stat(wireguardModule); !errors.Is(err, fs.ErrNotExist) {
		return
	}
	var spec *modelv1.ClusterSpec
	if m := mem.snapshot().manager; m != nil {
		spec = m.ClusterSpec()
	}
	mem.mu.Lock()
	encrypts := len(mem.wireguardKey) > 0
	mem.mu.Unlock()
	_ = grpc.SetHeader(ctx, metadata.MD{rpc.WarningHeader: kernelWarnings(spec, encrypts)}) // the node is a member also without the warning
}

// kernelWarnings returns the warnings for a host without WireGuard in its kernel. spec is nil on a worker, which receives the setting
// of encryption only with its first task. encrypts is true if a process can do the work.
func kernelWarnings(spec *modelv1.ClusterSpec, encrypts bool) []string {
	if spec.GetNetworks().GetEncryption() == modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF {
		return nil
	}
	effect := "a process encrypts the packets of its containers to other hosts, with a fraction of the throughput and much more CPU time"
	if !encrypts {
		effect = "it gets no tasks with networks"
	}
	if spec == nil {
		effect += ", unless the swarm has turned encryption off"
	}
	return []string{
		"the kernel of this host has no WireGuard, so " + effect,
		`install the kernel's module (Linux has it since 5.6), check it with "modprobe wireguard", and restart the host`,
		"only if you cannot, and you trust the path between the hosts: " +
			`"ctl swarm update --data-path-encryption off" on a manager; anyone on that path can then read and change the packets of all containers`,
	}
}
