package containerd

import (
	"context"
	"fmt"
	"time"

	"github.com/prometheus/procfs"

	"github.com/skep-project/skep/agent/exec"
)

// HostUsage returns what all programs of the host use. If containerd does not answer, only the disk is missing.
func (r *Runtime) HostUsage(ctx context.Context) (exec.HostUsage, error) {
	u, err := readHostUsage("/proc")
	if err != nil {
		return u, fmt.Errorf("read the usage of the host: %w", err)
	}
	ctx, stop := context.WithTimeout(ctx, diskPatience)
	defer stop()
	if free, total, err := r.DiskUsage(ctx); err == nil {
		u.Disk, u.DiskTotal = total-free, total
	}
	return u, nil
}

// diskPatience is how long HostUsage waits for containerd to name its directory.
const diskPatience = 500 * time.Millisecond

func readHostUsage(dir string) (u exec.HostUsage, err error) {
	proc, err := procfs.NewFS(dir)
	if err != nil {
		return u, err
	}
	stat, err := proc.Stat()
	if err != nil {
		return u, err
	}
	// The time of guests is a part of User and Nice. The time that a hypervisor has taken is not free either.
	c := stat.CPUTotal
	u.CPU = time.Duration((c.User + c.Nice + c.System + c.IRQ + c.SoftIRQ + c.Steal) * float64(time.Second))
	u.CPUTotal = u.CPU + time.Duration((c.Idle+c.Iowait)*float64(time.Second))
	memory, err := proc.Meminfo()
	if err == nil && memory.MemTotalBytes != nil && memory.MemAvailableBytes != nil {
		u.MemoryTotal = *memory.MemTotalBytes
		u.Memory = u.MemoryTotal - min(u.MemoryTotal, *memory.MemAvailableBytes)
	}
	return u, err
}
