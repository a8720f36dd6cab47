package dockerapi

import (
	"cmp"
	"encoding/json"
	"errors"
	"net/http"
	"time"

	"github.com/moby/moby/api/types/container"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// errAnswered ends a stream of samples of which the client wants only one.
var errAnswered = errors.New("the client has its sample")

// containerStats sends what a container uses every second, or only once. Clients compute the CPU usage
// from two samples, so a single answer contains both unless the client asks for one.
func (s *Server) containerStats(w http.ResponseWriter, r *http.Request) {
	src := s.source()
	c, err := findContainer(r.Context(), src, r.PathValue("id"))
	if err != nil {
		writeError(w, err)
		return
	}
	once := r.URL.Query().Has("stream") && !isSet(r, "stream")
	wait := once && !isSet(r, "one-shot")
	answer, enc := streamedAnswer{w: w, contentType: "application/json"}, json.NewEncoder(w)
	var before, last *controlv1.TaskUsage
	err = src.watchUsage(r.Context(), c, func(now *controlv1.TaskUsage) error {
		if before, last = last, now; wait && before == nil {
			return nil
		}
		answer.begin()
		if err := errors.Join(enc.Encode(dockerStats(c.TaskView, before, now)), answer.flush()); err != nil || !once {
			return err
		}
		return errAnswered
	})
	answer.end(cmp.Or(err, errExited))
}

func dockerStats(v *controlv1.TaskView, before, now *controlv1.TaskUsage) container.StatsResponse {
	return container.StatsResponse{
		ID: idText(v.GetTask().GetId()), Name: "/" + containerName(v), OSType: "linux", Read: time.Now().UTC(),
		CPUStats: cpuStats(now), PreCPUStats: cpuStats(before),
		MemoryStats: container.MemoryStats{Usage: now.GetMemory(), Limit: now.GetMemoryLimit()},
		PidsStats:   container.PidsStats{Current: now.GetProcesses()},
		Networks:    map[string]container.NetworkStats{"eth0": {RxBytes: now.GetReceived(), TxBytes: now.GetSent()}},
		BlkioStats:  container.BlkioStats{IoServiceBytesRecursive: []container.BlkioStatEntry{{Op: "read", Value: now.GetRead()}, {Op: "write", Value: now.GetWritten()}}},
	}
}

// cpuStats returns the CPU usage. Clients divide it by the time of all CPUs, and multiply by their
// number. The time of one CPU gives the same result.
func cpuStats(u *controlv1.TaskUsage) container.CPUStats {
	return container.CPUStats{CPUUsage: container.CPUUsage{TotalUsage: u.GetCpu()}, SystemUsage: uint64(max(0, u.GetAt())), OnlineCPUs: 1}
}
