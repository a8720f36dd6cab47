package secret

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/objects"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// object is a secret or config as inspect prints it. The field names are Docker's. Fields are
// added but never removed.
type object struct {
	ID        string
	Version   struct{ Index uint64 }
	CreatedAt *time.Time
	UpdatedAt *time.Time
	Spec      spec
	Removing  bool `json:",omitempty"`
	// Number is the number of the version under this name.
	Number   uint64
	Services []user
	Rotation *lastRotation `json:",omitempty"`
}

// user is a service that uses a secret or config.
type user struct {
	ID, Name string
	// Number is the version that the service uses.
	Number uint64
}

// lastRotation is a rotation in progress, or the last one if it failed.
type lastRotation struct {
	State, By          string
	StartedAt, EndedAt *time.Time
	Message            string `json:",omitempty"`
}

type spec struct {
	Name   string
	Labels map[string]string
	// Data is missing for secrets. JSON has it in Base64.
	Data       []byte  `json:",omitempty"`
	Templating *driver `json:",omitempty"`
}

type driver struct{ Name string }

func newObject(v view) object {
	f := v.file
	o := object{
		ID: formatter.ID(f.GetId()), CreatedAt: formatter.Time(f.GetMeta().GetCreatedAt()), UpdatedAt: formatter.Time(f.GetMeta().GetUpdatedAt()),
		Spec: spec{Name: f.GetSpec().GetName(), Labels: f.GetSpec().GetLabels(), Data: f.GetData()}, Removing: f.GetRemoving(),
		Number: number(f), Services: []user{},
	}
	for _, u := range v.users {
		o.Services = append(o.Services, user{ID: formatter.ID(u.GetService()), Name: u.GetName(), Number: u.GetNumber()})
	}
	if r := f.GetRotation(); r != nil {
		o.Rotation = &lastRotation{State: rotationState(r), By: r.GetBy(), StartedAt: formatter.Time(r.GetStartedAt()), EndedAt: formatter.Time(r.GetEndedAt()), Message: r.GetMessage()}
	}
	if name := f.GetSpec().GetTemplateDriver(); name != "" {
		o.Spec.Templating = &driver{name}
	}
	o.Version.Index = f.GetMeta().GetVersion()
	if o.Spec.Labels == nil {
		o.Spec.Labels = map[string]string{}
	}
	return o
}

// number returns the number of a version, from 1.
func number(f *modelv1.File) uint64 { return max(f.GetNumber(), 1) }

// rotationState returns "updating", "rolling back" or "failed".
func rotationState(r *modelv1.FileRotation) string {
	return strings.ReplaceAll(strings.ToLower(strings.TrimPrefix(r.GetState().String(), "FILE_ROTATION_STATE_")), "_", " ")
}

// services lists the services that use f. During a rotation, they can have different versions.
func (v view) services() string {
	var names []string
	for _, u := range v.users {
		name := u.GetName()
		if u.GetNumber() != number(v.file) {
			name += fmt.Sprintf(" (version %d)", u.GetNumber())
		}
		names = append(names, name)
	}
	return strings.Join(names, ", ")
}

func (n noun) inspect(s *iostreams.Streams) *cli.Command {
	return objects.Inspect[view]{
		Usage: "show details of " + n.name + "s", ArgsUsage: n.object + "...", Before: n.requireObject, Pretty: pretty,
		Object: func(v view) any { return newObject(v) },
		Get: func(ctx context.Context, api *conn.Conn, ref string) (view, error) {
			v, err := n.get(ctx, api, ref)
			return v, err
		},
	}.Command(s)
}

func pretty(v view) *formatter.Details {
	d, f := &formatter.Details{}, v.file
	d.Field("ID", formatter.ID(f.GetId()))
	d.Field("Name", f.GetSpec().GetName())
	d.Field("Template driver", f.GetSpec().GetTemplateDriver())
	d.Items("Labels", formatter.Labels(f.GetSpec().GetLabels()))
	d.Field("Created at", formatter.FormatTime(f.GetMeta().GetCreatedAt()))
	d.Field("Updated at", formatter.FormatTime(f.GetMeta().GetUpdatedAt()))
	d.Field("Version", strconv.FormatUint(number(f), 10))
	d.Field("Services", v.services())
	if r := f.GetRotation(); r != nil {
		d.Block("Rotation", func(det *formatter.Details) {
			det.Field("State", rotationState(r))
			det.Field("Started at", formatter.FormatTime(r.GetStartedAt()))
			det.Field("Started by", r.GetBy())
			det.Field("Message", r.GetMessage())
		})
	}
	if len(f.GetData()) > 0 {
		d.Line("Data:")
		d.Raw(string(f.GetData()))
	}
	return d
}

func (n noun) ls(s *iostreams.Streams) *cli.Command {
	table := formatter.Table{
		Columns: []formatter.Column{
			{Field: "ID", Header: "ID"}, {Field: "Name", Header: "NAME"}, {Field: "Driver", Header: "DRIVER"}, {Field: "CreatedAt", Header: "CREATED"},
			{Field: "UpdatedAt", Header: "UPDATED"}, {Field: "Labels", Header: "LABELS"},
			{Field: "Version", Header: "VERSION"}, {Field: "Services", Header: "SERVICES"},
		},
		Default: []formatter.Cell{{Text: "{{.ID}}", Short: "{{truncate .ID 12}}", DropOrder: 3}, {Text: "{{.Name}}", MinWidth: 12}},
		Quiet:   "ID",
	}
	if n.name == secrets.name {
		table.Default = append(table.Default, formatter.Cell{Text: "{{.Driver}}", DropOrder: 1})
	}
	table.Default = append(table.Default, formatter.Cell{Text: "{{.CreatedAt}}", DropOrder: 4}, formatter.Cell{Text: "{{.UpdatedAt}}", DropOrder: 2},
		formatter.Cell{Text: "{{.Version}}"}, formatter.Cell{Text: "{{.Services}}", DropOrder: 5, MinWidth: 12})
	return objects.List[view]{
		Usage: "list the " + n.name + "s", Filters: formatter.Files, Table: table,
		Query: func(ctx context.Context, api *conn.Conn, filter *controlv1.Filter) ([]view, error) {
			files, users, err := n.list(ctx, api, filter)
			return views(files, users), err
		},
		Name: func(v view) string { return v.file.GetSpec().GetName() },
		ID:   func(v view) []byte { return v.file.GetId() },
		Row: func(v view) formatter.Row {
			now, f := s.Now().UnixNano(), v.file
			return formatter.Row{
				"ID": formatter.ID(f.GetId()), "Name": f.GetSpec().GetName(), "Driver": "", "Labels": strings.Join(formatter.Labels(f.GetSpec().GetLabels()), ","),
				"CreatedAt": formatter.Ago(f.GetMeta().GetCreatedAt(), now), "UpdatedAt": formatter.Ago(f.GetMeta().GetUpdatedAt(), now),
				"Version": strconv.FormatUint(number(f), 10), "Services": v.services(),
			}
		},
	}.Command(s)
}

// views adds to each secret or config the services that use it.
func views(files []*modelv1.File, users []*controlv1.FileUser) []view {
	of := make(map[string][]*controlv1.FileUser)
	for _, u := range users {
		of[string(u.GetFile())] = append(of[string(u.GetFile())], u)
	}
	out := make([]view, 0, len(files))
	for _, f := range files {
		out = append(out, view{file: f, users: of[string(f.GetId())]})
	}
	return out
}
