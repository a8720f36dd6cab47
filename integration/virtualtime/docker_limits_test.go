package virtualtime

import (
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/portspec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestNoRequestOfDockersAPIRemovesTheLimitOfAPort(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, &modelv1.ClusterSpec{Networks: &modelv1.NetworkSettings{DefaultNetwork: modelv1.DefaultNetwork_DEFAULT_NETWORK_ISOLATED}})[0]
		api, office := newDockerClient(t, m), []string{"192.168.7.0/24"}
		file := func(image string, published int) string {
			return fmt.Sprintf(`{"Name":"web","Mode":{"Replicated":{"Replicas":0}},"TaskTemplate":{"ContainerSpec":{"Image":%q}},"EndpointSpec":{"Ports":[`+
				`{"TargetPort":80,"PublishedPort":%d},{"TargetPort":81,"PublishedPort":%d,"PublishMode":"host"}]}}`, image, published, published+1)
		}
		view := func() *controlv1.ServiceView {
			time.Sleep(time.Minute)
			resp, err := m.control().GetService(t.Context(), &controlv1.GetServiceRequest{Ref: "web"})
			if err != nil {
				t.Fatal(err)
			}
			return proto.CloneOf(resp.GetService())
		}
		api.create("/services", file("busybox:1", 8080))
		v := view()
		for _, p := range portspec.All(v.GetService().GetSpec(), v.GetTemplate()) {
			p.From = office
		}
		if _, err := m.control().UpdateService(t.Context(), &controlv1.UpdateServiceRequest{
			RequestId: id.New().Bytes(), Ref: "web", Version: v.GetService().GetMeta().GetVersion(), Spec: v.GetService().GetSpec(), Template: v.GetTemplate(),
		}); err != nil {
			t.Fatal(err)
		}
		post := func(query, body string) {
			api.send(http.MethodPost, fmt.Sprintf("/services/web/update?version=%d%s", api.service().Version.Index, query), body, nil)
		}
		for _, step := range []struct {
			name string
			do   func()
		}{
			{"a rollback by the server", func() { post("&rollback=previous", jsonText(api.service().Spec)) }},
			{"an update with the spec that the client has read", func() { api.update(api.service().Spec) }},
			{"a deployment of another image", func() { post("", file("busybox:2", 8080)) }},
			{"a deployment with other published ports", func() { post("", file("busybox:2", 9090)) }},
			{"a rollback by the client", func() { api.update(api.service().PreviousSpec) }},
		} {
			step.do()
			v := view()
			got := portspec.All(v.GetService().GetSpec(), v.GetTemplate())
			if len(got) != 2 || !slices.Equal(got[0].GetFrom(), office) || !slices.Equal(got[1].GetFrom(), office) {
				t.Errorf("after %s: got the ports %v, want two from %v", step.name, got, office)
			}
		}
	})
}
