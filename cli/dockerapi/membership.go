package dockerapi

import (
	"net"
	"net/http"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/system"

	"github.com/skep-project/skep/internal/rpc"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The functions in this file serve requests about the membership of the node on which the server runs.

// The port and the listen address that clients send if the user names none.
const (
	swarmPort     = "2377"
	defaultListen = "0.0.0.0:" + swarmPort
)

func (s *Server) initSwarm(r *http.Request) (response, error) {
	if s.local == nil {
		return response{}, refuseRoute(r)
	}
	var in swarm.InitRequest
	if _, err := readBody(r, &in); err != nil {
		return response{}, err
	}
	req := &localv1.InitRequest{
		AdvertiseAddr: in.AdvertiseAddr, ListenAddr: listenAddress(in.ListenAddr), DataPathAddr: in.DataPathAddr, ForceNewCluster: in.ForceNewCluster, Spec: clusterFromDocker(in.Spec),
		Availability: enumOf[modelv1.Availability](modelv1.Availability_value, "AVAILABILITY_", string(in.Availability)),
	}
	req.Spec.Autolock = req.GetSpec().GetAutolock() || in.AutoLockManagers
	req.Spec.Networks = &modelv1.NetworkSettings{
		DataPathPort: in.DataPathPort, SubnetLength: in.SubnetSize,
		DefaultNetwork: modelv1.DefaultNetwork_DEFAULT_NETWORK_ISOLATED, // as "ctl swarm init" sets it
	}
	for _, p := range in.DefaultAddrPool {
		req.Spec.Networks.AddressPools = append(req.Spec.Networks.AddressPools, p.String())
	}
	kept := in
	kept.Spec, kept.Availability = clusterToDocker(req.GetSpec()), availabilityText(req.GetAvailability())
	if err := checkServed("swarm init", in, kept); err != nil {
		return response{}, err
	}
	resp, err := s.local.Init(r.Context(), req)
	return response{body: idText(resp.GetNode())}, err
}

func (s *Server) joinSwarm(r *http.Request) (response, error) {
	if s.local == nil {
		return response{}, refuseRoute(r)
	}
	var in swarm.JoinRequest
	if _, err := readBody(r, &in); err != nil {
		return response{}, err
	}
	req := &localv1.JoinRequest{
		Token: strings.TrimSpace(in.JoinToken), AdvertiseAddr: in.AdvertiseAddr, ListenAddr: listenAddress(in.ListenAddr), DataPathAddr: in.DataPathAddr,
		Availability: enumOf[modelv1.Availability](modelv1.Availability_value, "AVAILABILITY_", string(in.Availability)),
	}
	for _, address := range in.RemoteAddrs {
		if _, _, err := net.SplitHostPort(address); err != nil {
			address = net.JoinHostPort(strings.Trim(address, "[]"), swarmPort)
		}
		req.Remotes = append(req.Remotes, address)
	}
	kept := in
	kept.Availability = availabilityText(req.GetAvailability())
	if err := checkServed("swarm join", in, kept); err != nil {
		return response{}, err
	}
	resp, err := s.local.Join(r.Context(), req)
	if err == nil && len(resp.GetPendingKey()) > 0 {
		err = rpc.Refuse(rpc.Errorf(errdefs.ErrConflict, "this node waits for an operator to accept it"), "ctl node accept "+idText(resp.GetNode()))
	}
	return response{}, err
}

func (s *Server) leaveSwarm(r *http.Request) (response, error) {
	if s.local == nil {
		return response{}, refuseRoute(r)
	}
	_, err := s.local.Leave(r.Context(), &localv1.LeaveRequest{Force: isSet(r, "force")})
	return response{}, err
}

func (s *Server) unlockSwarm(r *http.Request) (response, error) {
	if s.local == nil {
		return response{}, refuseRoute(r)
	}
	var in swarm.UnlockRequest
	if _, err := readBody(r, &in); err != nil {
		return response{}, err
	}
	_, err := s.local.Unlock(r.Context(), &localv1.UnlockRequest{UnlockKey: in.UnlockKey})
	return response{}, err
}

func listenAddress(address string) string {
	if address == defaultListen {
		return ""
	}
	return address
}

// availabilityText returns what a client sends for an availability, and "" for one that does not exist.
func availabilityText(a modelv1.Availability) swarm.NodeAvailability {
	return swarm.NodeAvailability(setText(a, "AVAILABILITY_"))
}

// nodeInfo describes a node that is no manager, or in no swarm, by what its daemon knows.
func nodeInfo(own *localv1.InfoResponse) system.Info {
	info := dockerInfo(nil, &modelv1.Node{Id: own.GetNode(), Description: own.GetDescription()}, nil)
	info.Name, info.ServerVersion = own.GetHostname(), engineVersion(own.GetVersion())
	info.ContainersRunning, info.Containers = int(own.GetRunning()), int(own.GetRunning())
	info.Swarm = swarm.Info{
		NodeID: idText(own.GetNode()), NodeAddr: own.GetAddress(), Error: own.GetError(), RemoteManagers: []swarm.Peer{},
		LocalNodeState: swarm.LocalNodeState(enumText(own.GetState().String(), "STATE_")),
	}
	for _, address := range own.GetManagerAddresses() {
		info.Swarm.RemoteManagers = append(info.Swarm.RemoteManagers, swarm.Peer{Addr: address})
	}
	return info
}
