package dockerapi

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
)

// TestTheWorkForARequestGrowsWithItsSize counts the allocations for requests with many values, each four times as large as the one before.
func TestTheWorkForARequestGrowsWithItsSize(t *testing.T) { // AllocsPerRun permits no parallel tests
	repeat := func(item string, n int) string { return strings.TrimSuffix(strings.Repeat(item+",", n), ",") }
	for name, check := range map[string]func(n int){
		"subnets with a setting that the swarm does not have": func(n int) {
			checkNetwork(t, `{"Name":"a","IPAM":{"Config":[`+repeat(`{"Subnet":"10.0.0.0/8","Gateway":"10.0.0.1"}`, n)+`]}}`)
		},
		"options with a long key": func(n int) {
			checkNetwork(t, `{"IPAM":{"Options":{"`+strings.Repeat("x", 100*n)+`":"a"},"Config":[`+repeat(`{"AuxiliaryAddresses":{"b":"10.0.0.1"}}`, n)+`]}}`)
		},
		"ports": func(n int) {
			text := `{"TaskTemplate":{"ContainerSpec":{"Image":"x"}},"EndpointSpec":{"Ports":[` + repeat(`{"TargetPort":80,"PublishMode":"host"},{"TargetPort":81}`, n) + `]}}`
			if _, err := translate([]byte(text)); err != nil {
				t.Fatal(err)
			}
		},
		"mounts of an update by an old client": func(n int) {
			var now swarm.ServiceSpec
			text := []byte(`{"TaskTemplate":{"ContainerSpec":{"Mounts":[` + repeat(`{"Type":"bind","Source":"/a","Target":"/b"}`, n) + `,{"Type":"tmpfs","Target":"/c"}]}}}`)
			if err := json.Unmarshal(text, &now); err != nil {
				t.Fatal(err)
			}
			sent := strings.ReplaceAll(string(text), "/a", "/other")
			if _, err := keepUnknown(versionedRequest(oldestMinor, nil), []byte(sent), now, laterServiceSettings); err != nil {
				t.Fatal(err)
			}
		},
	} {
		small, large := testing.AllocsPerRun(1, func() { check(200) }), testing.AllocsPerRun(1, func() { check(800) })
		if large > 6*small {
			t.Errorf("%s: %.0f allocations, and %.0f for four times the items", name, small, large)
		}
	}
}

// checkNetwork compares a request with a network that has only subnets, and expects a short error.
func checkNetwork(t *testing.T, body string) {
	t.Helper()
	var in network.CreateRequest
	if err := json.Unmarshal([]byte(body), &in); err != nil {
		t.Fatal(err)
	}
	err := checkServed("network create", in, networkRequest(networkFromDocker(in)))
	if !errdefs.IsNotImplemented(err) || len(err.Error()) > 2*maxLost*maxPlace {
		t.Fatalf("%.300v, want a short refusal", err)
	}
}

func TestBodiesWithTooManyValuesAreRefusedBeforeTheyAreDecoded(t *testing.T) {
	t.Parallel()
	for body, want := range map[string]bool{
		`{"Name":"a","Labels":{"x":"` + strings.Repeat(`,[{\"`, maxValues) + `"}}`:  true, // one text
		`{"x":[` + strings.Repeat("1,", maxValues) + `1]}`:                          false,
		`{"x":[` + strings.Repeat("{},", maxValues) + `{}]}`:                        false,
		strings.Repeat(`{"x":`, maxDepth+1) + "1" + strings.Repeat("}", maxDepth+1): false,
		`{"x":"\\",` + strings.Repeat(`"y":[`, maxDepth):                            false,
	} {
		r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/", strings.NewReader(body))
		_, err := readBody(r, new(network.CreateRequest))
		if ok := err == nil; ok != want || !ok && !strings.Contains(err.Error(), "want at most") {
			t.Errorf("%.40s…: %v, want it accepted: %v", body, err, want)
		}
	}
}

func TestItemsAreComparedInAnyOrder(t *testing.T) {
	t.Parallel()
	const service = `{"TaskTemplate":{"ContainerSpec":{"Image":"x"},"Placement":{"Preferences":[{},{"Spread":{"SpreadDescriptor":"node.labels.a"}}]},
		"Resources":{"Reservations":{"GenericResources":[{"DiscreteResourceSpec":{"Kind":"ssd","Value":1}},{"DiscreteResourceSpec":{"Kind":"gpu","Value":2}}]}}},
		"EndpointSpec":{"Ports":[{"TargetPort":80,"PublishedPort":8080,"PublishMode":"host"},{"TargetPort":80,"PublishedPort":8080,"PublishMode":"ingress","Protocol":"tcp"}]}}`
	if _, err := translate([]byte(service)); err != nil {
		t.Error(err)
	}
	_, err := translate([]byte(strings.Replace(service, `"Kind":"gpu","Value":2`, `"Kind":"ssd","Value":2`, 1)))
	if err == nil || !strings.Contains(err.Error(), "GenericResources[0].DiscreteResourceSpec.Value") {
		t.Errorf("a resource that is there twice: %v, want it refused", err)
	}
}
