package service

import (
	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/objects"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func ls(s *iostreams.Streams) *cli.Command {
	return objects.List[*controlv1.ServiceView]{
		Usage: "list the services", Filters: formatter.Services, Table: formatter.ServiceTable,
		Query: conn.ListServicesWithStatus,
		Name:  shortName,
		ID:    func(v *controlv1.ServiceView) []byte { return v.GetService().GetId() },
		Row:   formatter.ServiceRow,
	}.Command(s)
}
