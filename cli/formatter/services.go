package formatter

import (
	"fmt"
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/imageref"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/servicestatus"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// ServiceTable describes the list of services.
var ServiceTable = Table{
	Columns: []Column{
		{Field: "ID", Header: "ID"}, {Field: "Name", Header: "NAME"}, {Field: "Mode", Header: "MODE"},
		{Field: "Replicas", Header: "REPLICAS"}, {Field: "Image", Header: "IMAGE"}, {Field: "Ports", Header: "PORTS"},
	},
	Default: []Cell{
		{Text: "{{.ID}}", DropOrder: 3}, {Text: "{{.Name}}", MinWidth: 12}, {Text: "{{.Mode}}", DropOrder: 2}, {Text: "{{.Replicas}}"},
		{Text: "{{.Image}}", DropOrder: 4, MinWidth: 12, Middle: true}, {Text: "{{.Ports}}", DropOrder: 1, MinWidth: 10},
	},
	Quiet: "ID",
}

// ServiceRow returns the row of a service.
func ServiceRow(v *controlv1.ServiceView) Row {
	return Row{
		"ID":       ShortID(v.GetService().GetId()),
		"Name":     v.GetService().GetSpec().GetName(),
		"Mode":     ServiceMode(v),
		"Replicas": replicas(v),
		"Image":    imageref.Short(v.GetTemplate().GetContainer().GetImage(), false),
		"Ports":    servicePorts(v),
	}
}

// ServiceMode formats a service's mode for lists.
func ServiceMode(v *controlv1.ServiceView) string {
	return strings.ReplaceAll(servicemode.Name(v.GetService().GetSpec()), "-", " ")
}

// replicas formats "running/desired", the limit per node if there is one, the progress of a job,
// and whether the service is being removed.
func replicas(v *controlv1.ServiceView) string {
	text := fmt.Sprintf("%d/%d", v.GetRunning(), servicestatus.DesiredTasks(v))
	if n := v.GetTemplate().GetPlacement().GetMaxReplicasPerNode(); n > 0 {
		text += fmt.Sprintf(" (max %d per node)", n)
	}
	if servicemode.IsJob(v.GetService().GetSpec()) {
		text += fmt.Sprintf(" (%d/%d completed)", v.GetCompleted(), v.GetCompletions()+v.GetLeftOut())
	}
	if v.GetService().GetRemoving() {
		text += " (removing)"
	}
	return text
}

// TaskTable returns the table for the tasks of the services. If all are jobs, it shows their runs.
func TaskTable(services []*controlv1.ServiceView) Table {
	if slices.ContainsFunc(services, func(v *controlv1.ServiceView) bool { return !servicemode.IsJob(v.GetService().GetSpec()) }) {
		return Tasks
	}
	return JobTasks
}

// Outages returns a warning for each service that is down. The views must have a status.
func Outages(services []*controlv1.ServiceView) (warnings []string) {
	for _, v := range services {
		if service := v.GetService().GetSpec().GetName(); v.GetStatus().GetDown() {
			warnings = append(warnings, "service "+service+" "+servicestatus.Outage(v.GetStatus())+"; see: ctl explain "+service)
		}
	}
	return warnings
}
