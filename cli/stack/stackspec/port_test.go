package stackspec_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/compose-spec/compose-go/v2/types"
)

func TestAPortHasItsClientsOrAFaultThatCannotBeIgnored(t *testing.T) {
	t.Parallel()
	type list = []types.ServicePortConfig
	port := func(address, key string, own any) types.ServicePortConfig {
		return types.ServicePortConfig{Published: "5432", Target: 5432, HostIP: address, Extensions: types.Extensions{key: own}}
	}
	from := func(value any) types.ServicePortConfig { return port("", "x-skep", map[string]any{"from": value}) }
	for name, tt := range map[string]struct {
		ports list
		want  string
	}{
		"a list":           {list{from([]any{"fd00::/8", "10.0.0.0/8"})}, "clients [10.0.0.0/8 fd00::/8]"},
		"a variable":       {list{from("10.0.0.1, 10.0.0.2")}, "clients [10.0.0.1 10.0.0.2]"},
		"loopback":         {list{port("127.0.0.1", "x-other", 1), port("::1", "x-other", 1)}, "clients [127.0.0.1 ::1]"},
		"loopback and all": {list{port("127.0.0.1", "x-other", 1), port("", "x-other", 1)}, "already published"},
		"an empty text":    {list{from("")}, "want an IP address"},
		"an empty list":    {list{from([]any{})}, "want only the key from"},
		"no value":         {list{from(nil)}, "want only the key from"},
		"another key":      {list{port("", "x-skep", map[string]any{"form": "::1"})}, "want only the key from"},
		"a dot":            {list{port("", "x-skep.from", "::1")}, "want the key x-skep"},
		"both ways":        {list{port("::1", "x-skep", map[string]any{"from": "all"})}, "both limit the port"},
	} {
		stack := translate(web(func(s *types.ServiceConfig) { s.Ports = tt.ports }), "ports")
		got := fmt.Sprint(stack.Faults)
		if len(stack.Faults) == 0 {
			got = fmt.Sprint("clients ", stack.Services[0].Spec.GetPorts()[0].GetFrom())
		}
		if !strings.Contains(got, tt.want) {
			t.Errorf("%s: got %s, want %s", name, got, tt.want)
		}
	}
}

func TestALimitUnderAWrongKeyIsAFaultThatCannotBeIgnored(t *testing.T) {
	t.Parallel()
	office := []any{"192.168.7.0/24"}
	limit := map[string]any{"from": office}
	const fault, warning, nothing = "fault", "warning", "nothing"
	for _, tt := range []struct {
		inPort bool
		key    string
		value  any
		want   string
	}{
		{true, "x-skpe", limit, fault},
		{true, "x-kep", limit, fault},
		{true, "x-from", office, fault},
		{false, "x-from", "::1", fault},
		{false, "x-skep", limit, fault},
		{false, "x-skep", []any{limit}, fault},
		{false, "x-skep", map[string]any{"ports": []any{limit}}, fault},
		{false, "x-Skep", limit, fault},
		{false, "x-skep.from", office, fault},
		{true, "x-firewall", limit, warning},
		{true, "x-from", "the old stack", nothing},
		{true, "x-step", map[string]any{"from": "build"}, nothing},
	} {
		stack := translate(web(func(s *types.ServiceConfig) {
			s.Ports = []types.ServicePortConfig{{Published: "5432", Target: 5432}}
			if own := (types.Extensions{tt.key: tt.value}); tt.inPort {
				s.Ports[0].Extensions = own
			} else {
				s.Extensions = own
			}
		}), "services")
		got := nothing
		if len(stack.Faults) > 0 {
			got = fault
		} else if strings.Contains(fmt.Sprint(stack.Warnings), "x-skep") {
			got = warning
		}
		if got != tt.want {
			t.Errorf("%s: %v: got the faults %v and the warnings %v, want: %s", tt.key, tt.value, stack.Faults, stack.Warnings, tt.want)
		}
	}
}
