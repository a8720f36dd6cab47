package swarm

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/networkspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// poolFlags returns the flags for the subnets of networks. An update has no defaults, because it changes only the given
// settings.
func poolFlags(defaults bool) []cli.Flag {
	pools := &cli.StringSliceFlag{Name: "default-addr-pool", Usage: "choose the subnets of new networks from `RANGE`; replaces all former ranges"}
	length := &cli.StringFlag{Name: "default-addr-pool-mask-length", Usage: "give each new network a subnet with the prefix length `NUMBER`"}
	if defaults {
		pools.Usage, pools.DefaultText, length.DefaultText = "choose the subnets of networks from `RANGE`", "10.0.0.0/8", "24"
	}
	return []cli.Flag{pools, length}
}

// setPools parses these flags into spec and reports whether there are any.
func setPools(c *cli.Context, spec *modelv1.ClusterSpec) (given bool, err error) {
	const pools, length = "default-addr-pool", "default-addr-pool-mask-length"
	if !c.IsSet(pools) && !c.IsSet(length) {
		return false, nil
	}
	if spec.GetNetworks() == nil {
		spec.Networks = &modelv1.NetworkSettings{}
	}
	s := spec.GetNetworks()
	if c.IsSet(pools) {
		s.AddressPools = nil
	}
	for _, text := range c.StringSlice(pools) {
		for pool := range strings.SplitSeq(text, ",") {
			p, err := networkspec.ParsePool(pool)
			if err != nil {
				return true, iostreams.UsageError("--%s %q: %v", pools, pool, err)
			}
			s.AddressPools = append(s.AddressPools, p.String())
		}
	}
	if c.IsSet(length) {
		n, err := strconv.ParseUint(strings.TrimSpace(c.String(length)), 10, 32)
		if err != nil {
			return true, iostreams.UsageError("--%s %q: want a whole number", length, c.String(length))
		}
		s.SubnetLength = uint32(n)
	}
	return true, nil
}

// setNetworks completes and checks the network settings of a new swarm. Its services get the isolated network,
// unless --default-network has set another default.
func setNetworks(c *cli.Context, spec *modelv1.ClusterSpec) error {
	s := cmp.Or(spec.GetNetworks(), &modelv1.NetworkSettings{})
	if !c.IsSet("default-network") {
		s.DefaultNetwork = modelv1.DefaultNetwork_DEFAULT_NETWORK_ISOLATED
	}
	if proto.Size(s) > 0 {
		spec.Networks = s
	}
	if err := networkspec.CheckSettings(s); err != nil {
		return iostreams.UsageError("%s", strings.TrimPrefix(err.Error(), "swarm: "))
	}
	return nil
}

// setDefaultNetwork parses --default-network. A swarm without network settings has the default host.
func setDefaultNetwork(spec *modelv1.ClusterSpec, text string) error {
	network, known := map[string]modelv1.DefaultNetwork{
		"host":     modelv1.DefaultNetwork_DEFAULT_NETWORK_UNSPECIFIED,
		"isolated": modelv1.DefaultNetwork_DEFAULT_NETWORK_ISOLATED,
	}[strings.ToLower(strings.TrimSpace(text))]
	if network != spec.GetNetworks().GetDefaultNetwork() {
		if spec.GetNetworks() == nil {
			spec.Networks = &modelv1.NetworkSettings{}
		}
		spec.Networks.DefaultNetwork = network
	}
	return want(known, "isolated or host")
}

// setDataPathPort parses --data-path-port.
func setDataPathPort(spec *modelv1.ClusterSpec, text string) error {
	port, err := strconv.ParseUint(strings.TrimSpace(text), 10, 32)
	if spec.GetNetworks() == nil {
		spec.Networks = &modelv1.NetworkSettings{}
	}
	spec.Networks.DataPathPort = uint32(port)
	return want(err == nil && networkspec.CheckSettings(&modelv1.NetworkSettings{DataPathPort: uint32(port)}) == nil, "a port from 1024 to 49151, or 0 for the default")
}

// setDataPathMTU parses --data-path-mtu.
func setDataPathMTU(spec *modelv1.ClusterSpec, text string) error {
	mtu, err := strconv.ParseUint(strings.TrimSpace(text), 10, 32)
	if spec.GetNetworks() == nil {
		spec.Networks = &modelv1.NetworkSettings{}
	}
	spec.Networks.DataPathMtu = uint32(mtu)
	return want(err == nil && networkspec.CheckSettings(&modelv1.NetworkSettings{DataPathMtu: uint32(mtu)}) == nil, "a number from 1280 to 65535, or 0 for the MTU of the hosts")
}

// warnOfLostIPv6 warns if the flags have set an MTU or an encryption with which packets are too small for IPv6.
func warnOfLostIPv6(s *iostreams.Streams, c *cli.Context, spec *modelv1.ClusterSpec) {
	if n := spec.GetNetworks(); clusterspec.PreventsIPv6(n) && (c.IsSet("data-path-mtu") || c.IsSet("data-path-encryption")) {
		s.Warn(fmt.Sprintf("with a data path MTU of %d, containers have no IPv6 addresses, and published ports accept only IPv4 clients; IPv6 needs at least: ctl swarm update --data-path-mtu %d",
			n.GetDataPathMtu(), clusterspec.IPv6DataPathMTU(n)))
	}
}

// warnOfLostEncryption names the networks that were created with Docker's option "encrypted", if a change of the settings has
// turned encryption off.
func warnOfLostEncryption(ctx context.Context, api *conn.Conn, old, spec *modelv1.ClusterSpec) {
	const off = modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF
	if old.GetNetworks().GetEncryption() == off || spec.GetNetworks().GetEncryption() != off {
		return
	}
	networks, _ := conn.ListNetworks(ctx, api, nil) // the change is made, so the command does not fail for a warning
	for _, n := range networks {
		if _, has := n.GetSpec().GetOptions()[clusterspec.EncryptedOption]; has && !n.GetRemoving() {
			api.Streams().Warn(fmt.Sprintf("network %s has the option encrypted, and its packets are not encrypted any more; to undo this: ctl swarm update --data-path-encryption on",
				n.GetSpec().GetName()))
		}
	}
}

// setEncryption parses --data-path-encryption.
func setEncryption(spec *modelv1.ClusterSpec, text string) error {
	encryption, known := map[string]modelv1.DataPathEncryption{
		"on":  modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_UNSPECIFIED, // the default
		"off": modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF,
	}[text]
	if spec.GetNetworks() == nil {
		spec.Networks = &modelv1.NetworkSettings{}
	}
	spec.Networks.Encryption = encryption
	return want(known, "on or off")
}
