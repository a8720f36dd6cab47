package metrics

import (
	"strconv"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/worker"
)

// TaskUsage is what a running task of this node uses.
type TaskUsage struct {
	worker.RunningTask
	exec.Usage
}

var taskMetrics = []metric{
	ofTasks(prometheus.CounterValue, "task_cpu_seconds_total", "CPU time of a running task.", func(u exec.Usage) float64 { return u.CPU.Seconds() }),
	ofTasks(prometheus.CounterValue, "task_cpu_throttled_seconds_total", "Time for which the CPU limit has stopped a running task, summed over the CPUs.", func(u exec.Usage) float64 { return u.Throttled.Seconds() }),
	ofTasks(prometheus.GaugeValue, "task_memory_bytes", "Memory of a running task, without the page cache that can be dropped.", func(u exec.Usage) float64 { return float64(u.Memory) }),
	ofTasks(prometheus.GaugeValue, "task_memory_limit_bytes", "Memory limit of a running task; the memory of the host if it has none.", func(u exec.Usage) float64 { return float64(u.MemoryLimit) }),
	ofTasks(prometheus.CounterValue, "task_oom_kills_total", "Processes of a running task that the kernel has killed for lack of memory.", func(u exec.Usage) float64 { return float64(u.OOMKills) }),
	ofTasks(prometheus.CounterValue, "task_network_received_bytes_total", "Bytes that a running task received from its networks.", func(u exec.Usage) float64 { return float64(u.Received) }),
	ofTasks(prometheus.CounterValue, "task_network_sent_bytes_total", "Bytes that a running task sent to its networks.", func(u exec.Usage) float64 { return float64(u.Sent) }),
	ofTasks(prometheus.CounterValue, "task_disk_read_bytes_total", "Bytes that a running task read from block devices.", func(u exec.Usage) float64 { return float64(u.Read) }),
	ofTasks(prometheus.CounterValue, "task_disk_written_bytes_total", "Bytes that a running task wrote to block devices.", func(u exec.Usage) float64 { return float64(u.Written) }),
	ofTasks(prometheus.GaugeValue, "task_processes", "Processes and threads of a running task.", func(u exec.Usage) float64 { return float64(u.Processes) }),
}

func ofTasks(kind prometheus.ValueType, name, help string, read func(exec.Usage) float64) metric {
	return values(kind, name, help, []string{"service", "slot", "task", "team"}, func(s *Sample, send emit) {
		for _, t := range s.Tasks {
			slot := ""
			if t.Slot != 0 {
				slot = strconv.FormatUint(t.Slot, 10)
			}
			send(read(t.Usage), t.Service, slot, t.Task.String(), t.Team)
		}
	})
}
