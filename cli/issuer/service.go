package issuer

import (
	"context"
	"fmt"

	"github.com/containerd/errdefs"
	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/faults"
	"github.com/skep-project/skep/internal/identityspec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// servicesIssuer is the name with which "issuer allow --service" adds the issuer for the swarm's own tokens.
const servicesIssuer = "services"

// checkServiceFlag checks the command line of "issuer allow --service".
func checkServiceFlag(c *cli.Context) error {
	if c.NArg() > 0 || c.IsSet("claim") {
		return iostreams.UsageError("--service: cannot be used with an issuer or with --claim")
	}
	if !c.IsSet("role") && !c.IsSet("team") { // the default would let the service of a team read the whole swarm
		return iostreams.UsageError("--service: want --role or --team too")
	}
	var f faults.List
	f.Name("name", c.String("service"))
	if err := f.Err("--service"); err != nil {
		return iostreams.UsageError("%v", err)
	}
	return nil
}

// issuerAndSubject returns the name of the issuer for the tokens of a service, and their claim "sub". It adds the issuer if the
// swarm has none. An issuer without a rule does not let anyone log in.
func issuerAndSubject(ctx context.Context, api *conn.Conn, service string) (issuer, subject string, err error) {
	swarm, err := conn.ReadForChange(ctx, api, controlv1.ControlClient.GetCluster, &controlv1.GetClusterRequest{})
	if err != nil {
		return "", "", err
	}
	url, subject := identityspec.TokenIssuer(swarm.GetCluster()), identityspec.SpiffeID(swarm.GetCluster(), service)
	list, err := conn.ReadForChange(ctx, api, controlv1.ControlClient.ListIssuers, &controlv1.ListIssuersRequest{})
	if err != nil {
		return "", "", err
	}
	for _, v := range list.GetIssuers() {
		if spec := v.GetIssuer().GetSpec(); spec.GetUrl() == url {
			return spec.GetName(), subject, nil
		}
	}
	// Reusable, because a task has the same token until its next renewal.
	spec := &modelv1.IssuerSpec{Name: servicesIssuer, Url: url, Reusable: true}
	if _, err := conn.Change(ctx, api, controlv1.ControlClient.CreateIssuer, &controlv1.CreateIssuerRequest{RequestId: conn.RequestID(), Spec: spec}); err != nil {
		return "", "", iostreams.WithHint(fmt.Errorf("add the issuer for the tokens of services: %w", err), "add it with another name: ctl issuer add --reusable NAME "+url)
	}
	api.Streams().Info("added the issuer %s for the tokens of this swarm's services", servicesIssuer)
	return servicesIssuer, subject, nil
}

// warnOfMissingService warns if name is neither empty nor that of a service. It ignores other errors, because the rule exists already.
func warnOfMissingService(ctx context.Context, api *conn.Conn, name string) {
	if name == "" {
		return
	}
	resp, err := conn.Read(ctx, api, controlv1.ControlClient.GetService, &controlv1.GetServiceRequest{Ref: name})
	if errdefs.IsNotFound(err) || err == nil && resp.GetService().GetService().GetSpec().GetName() != name {
		api.Streams().Warn("no service has the name " + name + " yet; the service of a stack has the name STACK_SERVICE")
	}
}
