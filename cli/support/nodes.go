package support

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/lazy"
	"github.com/skep-project/skep/internal/report"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// smallSwarm is the number of nodes up to which all send a report. In a larger swarm, only the managers do.
	smallSwarm = 10
	// maxReport limits the report of a node in bytes. The rest of a longer one is missing.
	maxReport = 8 * report.MaxFile
)

// reportFiles are the only names that a node can give its files, because it can be compromised.
var reportFiles = []string{report.Journal, report.Firewall, report.Disks, report.Metrics}

// unsafeInPath matches the characters of a node's name that are not in the name of its directory.
var unsafeInPath = lazy.Regexp(`^\.|[^\w.-]`)

// addThisHost adds the report of the local daemon. If that does not answer, the command itself reads the host.
func (b *bundle) addThisHost(ctx context.Context) {
	const dir = "this-host"
	if b.daemon != nil && b.try(ctx, dir, func(ctx context.Context) error {
		daemon, err := conn.Local(ctx, b.api)
		if err != nil {
			return err
		}
		stream, err := daemon.ReadReport(ctx, &localv1.ReadReportRequest{Since: int64(b.since)})
		if err != nil {
			return err
		}
		return b.addReport(dir, stream.Recv)
	}) {
		return
	}
	for _, f := range report.Host(ctx, &b.mask, b.api.Streams().Now().Add(-b.since), "/var/lib/skep", "/var/log/skep", "/run") {
		b.add(dir+"/"+f.Name, b.hostText(f.Name, f.Text))
		if f.Err != nil {
			b.lacks(dir+"/"+f.Name, f.Err)
		}
	}
}

// addNodes adds the reports of the named nodes, or of the usual ones.
func (b *bundle) addNodes(ctx context.Context, named []string) {
	for _, ref := range slices.Compact(slices.Sorted(slices.Values(named))) {
		b.addNode(ctx, ref, ref)
	}
	if len(named) > 0 {
		return
	}
	for _, v := range b.nodes {
		n := v.GetNode()
		isThisHost := b.daemon != nil && bytes.Equal(n.GetId(), b.daemon.GetNode())
		if !isThisHost && n.GetMembership() != modelv1.Membership_MEMBERSHIP_PENDING && (len(b.nodes) <= smallSwarm || n.GetRole() == modelv1.Role_ROLE_MANAGER) {
			b.addNode(ctx, formatter.ID(n.GetId()), formatter.NodeName(n)+"-"+formatter.ShortID(n.GetId()))
		}
	}
}

func (b *bundle) addNode(ctx context.Context, ref, name string) {
	dir := "nodes/" + unsafeInPath().ReplaceAllString(name, "_")
	b.try(ctx, dir, func(ctx context.Context) error {
		req := &controlv1.ReadNodeReportRequest{Ref: ref, Report: &localv1.ReadReportRequest{Since: int64(b.since)}}
		stream, err := conn.Watch(ctx, b.api, controlv1.ControlClient.ReadNodeReport, req, nil)
		if err != nil {
			return err
		}
		return b.addReport(dir, func() (*localv1.ReadReportResponse, error) {
			m, err := stream.Recv()
			return m.GetReport(), err
		})
	})
}

// addReport adds the files of a whole report. The node has masked the values that it knows, and the bundle masks those of the
// other services.
func (b *bundle) addReport(dir string, recv func() (*localv1.ReadReportResponse, error)) error {
	files, faults := map[string][]byte{}, map[string]string{}
	for size := 0; ; {
		m, err := recv()
		switch size += len(m.GetData()); {
		case errors.Is(err, io.EOF):
			b.addReportFiles(dir, files, faults)
			return nil
		case err != nil:
			return err
		case size > maxReport:
			return fmt.Errorf("the report has more than %d bytes", maxReport)
		case slices.Contains(reportFiles, m.GetName()):
			files[m.GetName()], faults[m.GetName()] = append(files[m.GetName()], m.GetData()...), m.GetError()
		}
	}
}

func (b *bundle) addReportFiles(dir string, files map[string][]byte, faults map[string]string) {
	for _, name := range reportFiles {
		b.add(dir+"/"+name, b.hostText(name, string(files[name])))
		if faults[name] != "" {
			b.lacks(dir+"/"+name, errors.New(faults[name]))
		}
	}
}
