package dockerapi

import (
	"fmt"
	"net/http"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"

	"github.com/skep-project/skep/cli/dockerapi/ps"
	"github.com/skep-project/skep/internal/rpc"
)

// defaultColumns are the options of ps that clients get without options.
const defaultColumns = "-ef"

// listProcesses serves "docker top".
func (s *Server) listProcesses(r *http.Request) (response, error) {
	if options := r.URL.Query().Get("ps_args"); options != "" && options != defaultColumns {
		return response{}, rpc.Refuse(rpc.Errorf(errdefs.ErrNotImplemented, "top: options of ps: not served by this version"), "ctl top --format chooses the columns")
	}
	src := s.source()
	v, err := findContainer(r.Context(), src, r.PathValue("id"))
	if err != nil {
		return response{}, err
	}
	processes, err := src.processes(r.Context(), v)
	out, now := container.TopResponse{Titles: []string{"UID", "PID", "PPID", "C", "STIME", "TTY", "TIME", "CMD"}, Processes: [][]string{}}, time.Now()
	for _, p := range processes {
		c := ps.ColumnsOf(p, now)
		out.Processes = append(out.Processes, []string{fmt.Sprint(c.UID), fmt.Sprint(c.PID), fmt.Sprint(c.PPID), fmt.Sprint(c.C), c.STime, c.TTY, c.Time, c.CMD})
	}
	return response{body: out}, err
}
