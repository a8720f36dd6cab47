package exec

import "time"

// Usage is what the processes of a container use. The counters start at 0 with the container.
type Usage struct {
	CPU time.Duration
	// Memory is without the part of the page cache that the kernel can drop at once. MemoryLimit
	// is the memory of the host if the container has no limit.
	Memory, MemoryLimit uint64
	// Received and Sent are the bytes of the container's network interfaces. They are 0 if it
	// uses the network of its host.
	Received, Sent uint64
	// Read and Written are the bytes of block devices.
	Read, Written uint64
	Processes     uint64
	// OOMKills is how many processes the kernel has killed for lack of memory, at the limit of the container or of the host.
	OOMKills uint64
	// Throttled is the time for which the CPU limit has stopped processes, summed over the CPUs on which they waited.
	Throttled time.Duration
	Shortage  Shortage
}

// A Shortage says when a container has lacked memory or CPU time. The counters of a Usage do not show that.
type Shortage struct {
	// LastOOMKill is when the runtime noticed the last kill. It is zero if all kills were before the start of the daemon.
	LastOOMKill time.Time
	// Observed is the recent time for which the runtime has readings. Limited is the part of that time, in periods of the
	// kernel's scheduler, in which the container has used up its CPU limit.
	Observed, Limited time.Duration
}

// HostUsage is what all programs of a host use.
type HostUsage struct {
	// CPU is the used part of CPUTotal, the time of all CPUs since the host has started.
	CPU, CPUTotal time.Duration
	// Memory is in bytes, without what the kernel can free for programs.
	Memory, MemoryTotal uint64
	// Disk and DiskTotal are bytes of the file system with the images. Both are 0 if it is not known.
	Disk, DiskTotal uint64
}

// A Pull is the progress of an image pull, in bytes. Layers that the host already has do not count.
type Pull struct {
	// Image is the image as in the task's template.
	Image           string
	Received, Total uint64
}

// ProcessInfo describes a process in a container, as the host sees it.
type ProcessInfo struct {
	PID, Parent int
	UID         uint32
	StartedAt   time.Time
	CPU         time.Duration
	// Terminal is "pts/0", or empty for none.
	Terminal string
	// Command is the program with its arguments.
	Command string
}
