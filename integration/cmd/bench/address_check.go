package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"sync"
	"time"

	fleets "github.com/skep-project/skep/integration/internal/cluster"
	"github.com/skep-project/skep/integration/internal/lab"
)

const (
	checkedRequests   = "requests, each with a new connection"
	uncheckedRequests = "the same without the check"
	addressCheckCost  = "time of a request against that without the check"
)

// addressCheck measures what the check of addresses costs in its worst case: each request between two hosts opens a connection,
// and no encryption adds to its time. Both modes take turns, so that the noise of the machine hits them alike.
func addressCheck(ctx context.Context, env *environment) error {
	from, to := env.hosts.Members[1], env.hosts.Members[2]
	if _, err := env.hosts.Members[0].Run(ctx, "ctl network create bench"); err != nil {
		return err
	}
	p, err := env.startPair(ctx, "off", from, to)
	if err != nil {
		return errors.Join(err, errors.New(env.hosts.Logs(4<<10)))
	}
	sender, receiver, err := p.direct.open(ctx) // waits for the path
	if err != nil {
		return err
	}
	if err := errors.Join(sender.Close(), receiver.Close()); err != nil {
		return err
	}
	rates := map[bool][]float64{}
	for _, checked := range slices.Repeat([]bool{false, true, true, false}, env.pace.ones) {
		rate, err := measureTurn(ctx, p.direct, checked, from, to)
		if err != nil {
			return err
		}
		rates[checked] = append(rates[checked], rate)
	}
	with, without := middleOf(rates[true]), middleOf(rates[false])
	env.record(checkedRequests, "/s", plain, with)
	env.record(uncheckedRequests, "/s", plain, without)
	env.record(addressCheckCost, "×", plain, without/with)
	return nil
}

func middleOf(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }

// measureTurn returns the requests a second of one turn. It repeats a turn in which a daemon has turned the check on again.
func measureTurn(ctx context.Context, s stream, checked bool, hosts ...*fleets.Member) (rate float64, err error) {
	const nft = "nsenter --net=/run/skep/netns/router nft "
	set, isSet := nft+`add element ip skep checked_links '{ "vx" }'`, nft+"list set ip skep checked_links | grep -q vx"
	if !checked {
		set, isSet = nft+"flush set ip skep checked_links", "! "+isSet
	}
	onAll := func(line string) (err error) {
		for _, h := range hosts {
			_, failure := h.Run(ctx, line)
			err = errors.Join(err, failure)
		}
		return err
	}
	for range 3 {
		if err := onAll(set); err != nil {
			return 0, err
		}
		if rate, err = s.request(500); err != nil || onAll(isSet) == nil {
			return rate, err
		}
	}
	return 0, fmt.Errorf("the routers do not keep %q", set)
}

// request sends n requests of one byte, one after the other, and returns their number a second.
func (s stream) request(n int) (rate float64, err error) {
	var l net.Listener
	if err := lab.Within(s.to, func() (err error) {
		l, err = net.Listen("tcp4", ":0")
		return err
	}); err != nil {
		return 0, err
	}
	var serving sync.WaitGroup
	defer serving.Wait()
	defer l.Close()
	serving.Go(func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			_, _ = io.CopyN(c, c, 1) // the client reports a failure
			c.Close()
		}
	})
	address := net.JoinHostPort(s.address, strconv.Itoa(port(l.Addr())))
	err = lab.Within(s.from, func() (err error) {
		began := time.Now()
		for i := 0; i < n && err == nil; i++ {
			err = requestOnce(address)
		}
		rate = float64(n) / time.Since(began).Seconds()
		return err
	})
	return rate, err
}

func requestOnce(address string) error {
	c, err := net.DialTimeout("tcp4", address, waitTimeout)
	if err != nil {
		return err
	}
	defer c.Close()
	one := []byte{1}
	if err := c.SetDeadline(time.Now().Add(waitTimeout)); err != nil {
		return err
	}
	if _, err := c.Write(one); err != nil {
		return err
	}
	_, err = io.ReadFull(c, one)
	return err
}
