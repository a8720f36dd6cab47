//go:build lab

package networks

import (
	"context"
	"errors"
	"fmt"
	"net"
	"syscall"
	"testing"

	"github.com/skep-project/skep/integration/internal/cluster"
	"github.com/skep-project/skep/integration/internal/fixture"
)

// TestNodesSeparateTheContainersOfTeams lets teams adopt running services. The manager runs no task.
func TestNodesSeparateTheContainersOfTeams(t *testing.T) {
	s := &swarm{Stage: fixture.NewHosts(t, "m1", "w1", "w2")}
	s.Must("m1", "ctl swarm init --lease 2m")
	s.join("w1")
	s.Must("w2", "ip address add 10.98.0.2/24 dev eth0 && busybox httpd -p 0.0.0.0:9100 -h /tmp")
	s.Must("w1", "ip address add 10.98.0.1/24 dev eth0")
	s.join("w2")
	const httpd = " --userns private --limit-memory 64M --stop-grace-period 1s alpine httpd -f -p 0.0.0.0:8080"
	s.Must("m1", "ctl network create front")
	s.Must("m1", create+"shop_web --network name=front,alias=db,alias=shop-api --constraint node.hostname==w1"+httpd)
	s.Must("m1", create+"bank_web --network front --publish 30080:8080 --constraint node.hostname==w2"+httpd)
	s.Must("m1", create+"proxy --network front --constraint node.hostname==w1"+httpd)
	s.converges(3)
	shop, bank, proxy := s.container("front", "shop_web", "w1"), s.container("front", "bank_web", "w2"), s.container("front", "proxy", "w1")
	forbidden := []string{bank.at("8080"), s.virtual("front", "bank_web"), s.port("m1", "2377"), "10.98.0.2:9100"}
	s.connects(shop, nil, forbidden...)

	s.Must("m1", "ctl team create --allow network=front shop && ctl team create --allow network=front bank")
	s.connects(shop, syscall.ECONNREFUSED, forbidden...)
	s.connects(shop, errNoName, "bank_web:8080", "tasks.bank_web:8080")
	s.connects(shop, nil, "proxy:8080", s.port("m1", "30080"), s.port("w1", "30080"))
	s.connects(proxy, nil, append(forbidden, "shop-api:8080", "bank_web:8080")...)
	s.connects(proxy, errNoName, "db:8080")
	s.Must("w1", "ctl network check")
	s.Must("m1", "ctl team update --allow node-port=9100 shop")
	s.connects(shop, nil, "10.98.0.2:9100")

	// A process of a manager keeps its port, and a copy counts for the memory of its task.
	s.Must("m1", "echo of-the-host >/tmp/index.html && busybox httpd -p 127.0.0.1:30080 -h /tmp")
	s.Until("m1", "busybox wget -qO- http://127.0.0.1:30080/", "of-the-host")
	s.Must("m1", create+"shop_tmp --limit-memory 16M --mount type=tmpfs,target=/scratch --constraint node.hostname==w1 alpine sleep 1d")
	s.converges(4)
	s.Must("m1", "ctl cp /tmp/index.html shop_tmp.1:/scratch/ && ctl cp shop_tmp.1:/scratch/index.html /tmp/back && cat /tmp/back", "of-the-host")
	s.MustExit("m1", "truncate -s 32M /tmp/large && ctl cp /tmp/large shop_tmp.1:/scratch/", 1, "memory limit of the task")

	s.hostPortStaysWithItsProcess(shop, proxy)

	// The node has a volume of the team that the managers have not checked.
	s.Must("m1", "ctl volume create --node w1 --opt type=none --opt o=bind --opt device=/tmp old")
	s.Must("w1", "cd /var/lib/skep/volumes && mv old shop_old")
	s.Must("m1", create+"shop_db --network front --mount source=shop_old,target=/data --constraint node.hostname==w1"+httpd)
	s.Until("m1", "ctl service ps --no-trunc shop_db", "team shop may not use its options")

	for _, name := range []string{"m1", "w1"} {
		if err := s.Hosts[name].StopDaemon(s.Ctx); err != nil {
			t.Fatal(err)
		}
	}
	const nft = "nsenter --net=/run/skep/netns/router nft "
	s.Must("w1", nft+"flush set ip skep hosts")
	if err := s.Hosts["w1"].StartDaemon(s.Ctx); err != nil {
		t.Fatal(err)
	}
	s.Until("w1", nft+"list set ip skep hosts", "10.98.0.2") // from the journal
	s.connects(shop, syscall.ECONNREFUSED, bank.at("8080"))
}

// hostPortStaysWithItsProcess lets a team publish the port of a process of w2 in mode host. Both clients run on w1.
func (s *swarm) hostPortStaysWithItsProcess(ofTeam, other container) {
	s.Must("w2", "busybox httpd -p 0.0.0.0:30081 -h /tmp")
	kept, reached := s.port("w2", "30081"), make(chan bool, 1)
	ctx, stop := context.WithCancel(s.Ctx)
	defer stop()
	go func() {
		reached <- cluster.Until(ctx, waitLimit, func(context.Context) error {
			c, err := ofTeam.dial(net.Dialer{}, kept)
			if err == nil {
				c.Close()
			}
			return err
		}) == nil
	}()
	s.Must("m1", create+"bank_edge --limit-memory 16M -p mode=host,published=30081,target=8080 -p mode=host,published=30082,target=8080"+
		" --constraint node.hostname==w2 --stop-grace-period 1s alpine httpd -f -p 0.0.0.0:8080")
	s.connects(ofTeam, nil, s.port("w2", "30082"))
	s.connects(other, nil, kept)
	if err := errors.Join(s.Hosts["w2"].StopDaemon(s.Ctx), s.Hosts["w2"].StartDaemon(s.Ctx)); err != nil {
		s.Fatal(err)
	}
	s.Until("m1", "ctl explain bank_edge || true", "port 30081/tcp is not available")
	if stop(); <-reached {
		s.Error("the container of a team has reached the process")
	}
}

var errNoName = errors.New("the name does not resolve")

// connects waits until the connections of a container to each address end with the error want, which may be nil.
func (s *swarm) connects(from container, want error, addresses ...string) {
	s.Helper()
	for _, address := range addresses {
		err := cluster.Until(s.Ctx, waitLimit, func(context.Context) error {
			c, err := from.dial(net.Dialer{}, address)
			if err == nil {
				c.Close()
			} else if errors.As(err, new(*net.DNSError)) {
				err = errNoName
			}
			if !errors.Is(err, want) {
				return fmt.Errorf("got %s, want %s", fmt.Sprint(err), fmt.Sprint(want))
			}
			return nil
		})
		if err != nil {
			s.Fatalf("%s connects to %s: %v", from.address, address, err)
		}
	}
}
