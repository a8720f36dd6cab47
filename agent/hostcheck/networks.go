package hostcheck

import (
	"context"
	"errors"
	"io/fs"
	"os/exec"
	"slices"
	"strings"
	"syscall"

	"github.com/skep-project/skep/agent/network/router"
	"github.com/skep-project/skep/internal/hostreport"
)

// checkNetworks creates the links and loads the rules of the router in a network namespace of their own. The reason of its result
// becomes the network fault of a node.
func checkNetworks(ctx context.Context, _ Host) hostreport.Result {
	err := router.Fault(ctx)
	switch {
	case err == nil:
		return works()
	case errors.Is(err, fs.ErrPermission) && !isRoot():
		return unchecked(err)
	}
	if _, missing := exec.LookPath("nft"); missing != nil {
		return broken(err.Error(), installCommand("nftables"))
	}
	return broken(err.Error(), moduleCommand(err))
}

// moduleCommand returns the command that loads the modules for networks if err says that the kernel lacks one, and otherwise "".
// It compares texts, because nft only prints the error of the kernel.
func moduleCommand(err error) string {
	says := func(errno syscall.Errno) bool { return strings.Contains(strings.ToLower(err.Error()), errno.Error()) }
	if slices.ContainsFunc([]syscall.Errno{syscall.EOPNOTSUPP, syscall.EPROTONOSUPPORT, syscall.ENOENT}, says) {
		return "modprobe -a veth vxlan nf_tables nft_chain_nat"
	}
	return ""
}

// installCommand returns the command that installs a package, or "" for an unknown package manager.
func installCommand(name string) string {
	for _, manager := range []string{"apt-get", "dnf", "zypper"} {
		if _, err := exec.LookPath(manager); err == nil {
			return manager + " install " + name
		}
	}
	return ""
}

// checkEncryption creates the link that encrypts the packets between hosts, in a network namespace of its own.
func checkEncryption(_ context.Context, h Host) hostreport.Result {
	if h.FIPS {
		return works() // such a daemon does not use WireGuard
	}
	const command = "modprobe wireguard"
	if err := router.EncryptionFault(); err != nil {
		return broken(err.Error()+`; the host gets no tasks with networks, unless its swarm has "--data-path-encryption off"`, command)
	}
	if !h.has("/sys/module/wireguard") { // the attempt has made the kernel load the module
		return limited("WireGuard in the kernel", "a process encrypts the packets between hosts, with a fraction of the throughput and much more CPU time", command)
	}
	return works()
}
