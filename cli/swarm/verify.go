package swarm

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/imageref"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/manager/backup"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func verify(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "verify",
		Usage:     "check a backup and show its contents, without contacting a daemon",
		ArgsUsage: "FILE|-",
		Flags:     openFlags(),
		Action: func(c *cli.Context) error {
			file, err := openBackup(c.Context, s, c)
			if err != nil {
				return err
			}
			im, err := backup.Read(file)
			if err := errors.Join(err, file.Close()); err != nil {
				return err
			}
			if err := preview(s.Out, im.Preview()); err != nil {
				return err
			}
			var faults []error
			for _, f := range im.Check(s.Now()) {
				faults = append(faults, errors.New(f))
			}
			if len(faults) > 0 {
				return errors.Join(faults...)
			}
			return s.Println("\nThe backup is valid: this swarm can be restored from it.")
		},
	}
}

var (
	savedNodes = formatter.Table{
		Columns: []formatter.Column{{Field: "ID", Header: "ID"}, {Field: "Hostname", Header: "HOSTNAME"}, {Field: "Availability", Header: "AVAILABILITY"},
			{Field: "Manager", Header: "MANAGER"}, {Field: "Tasks", Header: "TASKS"}},
		Default: []formatter.Cell{{Text: "{{.ID}}"}, {Text: "{{.Hostname}}"}, {Text: "{{.Availability}}"}, {Text: "{{.Manager}}"}, {Text: "{{.Tasks}}"}},
	}
	savedServices = formatter.Table{
		Columns: []formatter.Column{{Field: "ID", Header: "ID"}, {Field: "Name", Header: "NAME"}, {Field: "Mode", Header: "MODE"},
			{Field: "Replicas", Header: "REPLICAS"}, {Field: "Image", Header: "IMAGE"}},
		Default: []formatter.Cell{{Text: "{{.ID}}"}, {Text: "{{.Name}}"}, {Text: "{{.Mode}}"}, {Text: "{{.Replicas}}"}, {Text: "{{.Image}}"}},
	}
)

// preview prints the contents of a backup.
func preview(w io.Writer, p backup.Preview) error {
	m := p.Manifest
	asked := ""
	if m.GetStale() {
		asked = ", without contacting the other managers"
	}
	_, err := fmt.Fprintf(w, `Swarm:       %s
Saved:       %s by node %s, version %s%s
State:       index %d of history %s, last changed %s
Root:        valid until %s
Join tokens: %s

`, formatter.ID(m.GetCluster()), formatTime(m.GetMadeAt()), formatter.ShortID(m.GetMadeBy()), m.GetVersion(), asked,
		m.GetIndex(), formatter.ShortID(m.GetHistory()), formatTime(m.GetLogTime()), p.RootNotAfter.UTC().Format(time.RFC3339), tokens(p))
	if err != nil {
		return err
	}
	var nodes, services []formatter.Row
	for _, n := range p.Nodes {
		nodes = append(nodes, formatter.Row{
			"ID": formatter.ID(n.ID), "Hostname": n.Hostname, "Availability": availabilityName(n.Availability), "Manager": n.Manager, "Tasks": n.Tasks,
		})
	}
	for _, v := range p.Services {
		mode, replicas := strings.ReplaceAll(servicemode.Name(v.Spec), "-", " "), fmt.Sprintf("%d/%d", v.Running, v.Replicas)
		if servicemode.HasNodeSlots(v.Spec) {
			replicas = fmt.Sprint(v.Running)
		}
		services = append(services, formatter.Row{
			"ID": formatter.ShortID(v.ID), "Name": v.Name, "Mode": mode, "Replicas": replicas, "Image": imageref.Short(v.Image, false),
		})
	}
	if err := savedNodes.Print(w, formatter.Options{}, nodes); err != nil {
		return err
	}
	if len(services) == 0 {
		return nil
	}
	if _, err := fmt.Fprintln(w); err != nil {
		return err
	}
	return savedServices.Print(w, formatter.Options{}, services)
}

func tokens(p backup.Preview) string {
	var of []string
	if p.WorkerToken {
		of = append(of, "worker")
	}
	if p.ManagerToken {
		of = append(of, "manager")
	}
	if len(of) == 0 {
		return "none"
	}
	return strings.Join(of, " and ")
}

func availabilityName(a modelv1.Availability) string {
	if a == modelv1.Availability_AVAILABILITY_UNSPECIFIED {
		a = modelv1.Availability_AVAILABILITY_ACTIVE
	}
	return formatter.Title(strings.ToLower(strings.TrimPrefix(a.String(), "AVAILABILITY_")))
}
