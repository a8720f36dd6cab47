package nodefault

import modelv1 "github.com/skep-project/skep/proto/skep/model/v1"

// NetworkUnavailable is the fault of a host that cannot set up container networks.
const NetworkUnavailable Code = "network_unavailable"

var networkRows = []*Row{
	{
		Code: NetworkUnavailable, Severity: Critical, Name: "network unavailable",
		Meaning: "The host cannot connect containers to networks.",
		Effect:  NoTasksWithNetworks, Refusal: Refusal{"cannot connect containers to networks", "cannot connect containers to networks"},
		applies: func(in Input) bool { return in.Node.GetDescription().GetNetworkFault() != "" },
		describe: func(in Input) Details {
			return inInspect(in, "it gets no tasks with networks: "+in.Node.GetDescription().GetNetworkFault())
		},
		condition: func(n *modelv1.Node) Condition {
			return Condition{Type: "NetworkUnavailable", Name: "network unavailable", Message: n.GetDescription().GetNetworkFault()}
		},
	},
}
