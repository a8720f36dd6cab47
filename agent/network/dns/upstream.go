package dns

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"

	"github.com/skep-project/skep/internal/textfile"
)

const (
	// answerTimeout limits the time for an answer. glibc, musl and Go ask again after 5 s.
	answerTimeout = 4500 * time.Millisecond
	// nextServerAfter is how long a name server may take before the next one is asked too.
	// All maxServers servers thus get a chance within answerTimeout.
	nextServerAfter = answerTimeout / maxServers
	// maxServers is how many name servers are used, as in glibc. Later ones are ignored.
	maxServers = 3
	// maxForwarded and maxForwardedEach limit the concurrent queries of all containers and of
	// one [holder] to name servers. At the limit, a query fails at once. Each needs up to 40 KB, and a
	// thread while it connects over TCP from the namespace of a container. Names of the
	// networks are not limited.
	maxForwarded     = 1024
	maxForwardedEach = 512
	// maxAnswerSize is the maximum size of an answer over UDP in bytes. Servers mark a longer
	// answer as truncated, and the client asks again over TCP.
	maxAnswerSize = 4096
	// maxConfigSize is how many bytes of resolv.conf are read.
	maxConfigSize = 64 << 10
)

// upstream asks the name servers of the host or of a container.
type upstream struct {
	resolvConf string
	port       uint16
	patience   time.Duration
	log        *slog.Logger
	limit      *limiter
	config     atomic.Pointer[hostConfig] // as last read
	silences   silences
}

// nameserver is a name server, and the path of the network namespace from which it is asked. An
// empty path means that of the process.
type nameserver struct {
	address   netip.Addr
	namespace string
}

// hostConfig contains the name servers of a resolv.conf.
type hostConfig struct {
	info    fs.FileInfo // from before the file was read
	servers []nameserver
}

func newUpstream(c Config) *upstream {
	return &upstream{resolvConf: c.resolvConf, port: c.upstreamPort, patience: c.patience, log: c.Log, limit: c.limit}
}

// ask returns the answer of the first name server that answers q. If the servers only refuse
// or fail, it returns one of these answers. It returns nil if no server answers. Without
// servers, it asks those of the host. message is q as received.
func (u *upstream) ask(ctx context.Context, c client, h holder, servers []nameserver, q *dns.Msg, message []byte) []byte {
	if !u.limit.acquire(h) {
		u.log.WarnContext(ctx, "too many concurrent DNS queries, refusing one", slog.Any("client", c.address))
		return nil
	}
	defer u.limit.release(h)
	if opt := q.IsEdns0(); opt != nil && opt.UDPSize() > maxAnswerSize {
		opt.SetUDPSize(maxAnswerSize)
		var err error
		if message, err = q.Pack(); err != nil {
			return nil
		}
	}
	if len(servers) == 0 {
		servers = u.hostServers()
	}
	answer := u.askAll(ctx, c.network, servers, message)
	if answer == nil {
		u.log.WarnContext(ctx, "no name server answered", slog.Any("client", c.address), slog.Any("servers", addressesOf(servers)), slog.String("name", q.Question[0].Name))
		return nil
	}
	binary.BigEndian.PutUint16(answer, q.Id)
	return answer
}

// askAll asks one server after the other: the next one when the previous one fails or takes
// longer than the patience, see [silences]. The previous ones can still answer.
func (u *upstream) askAll(ctx context.Context, network string, servers []nameserver, query []byte) (failure []byte) {
	ctx, stop := context.WithTimeout(ctx, answerTimeout)
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	answers := make(chan []byte, len(servers))
	for waiting := 0; len(servers) > 0 || waiting > 0; {
		var next <-chan time.Time
		if len(servers) > 0 {
			server := servers[0]
			servers = servers[1:]
			waiting++
			if len(servers) > 0 {
				next = time.After(u.silences.ask(server, time.Now(), u.patience))
			}
			running.Go(func() { answers <- u.askOne(ctx, network, server, query) })
		}
		select {
		case answer := <-answers:
			waiting--
			if answer != nil && !isFailure(answer) {
				return answer
			}
			if answer != nil {
				failure = answer
			}
		case <-next:
		}
	}
	return failure
}

// isFailure reports whether a server could not or would not answer. Another one may, as glibc
// assumes too.
func isFailure(answer []byte) bool {
	switch answer[3] & 0xf {
	case dns.RcodeServerFailure, dns.RcodeNotImplemented, dns.RcodeRefused:
		return true
	}
	return false
}

// askOne returns the answer of a server with any id, or nil if there is none before ctx ends.
func (u *upstream) askOne(ctx context.Context, network string, server nameserver, query []byte) []byte {
	answer, err := u.exchange(ctx, network, server, query)
	if err == nil {
		u.silences.end(server)
	} else if ctx.Err() == nil {
		u.log.DebugContext(ctx, "name server failed", slog.Any("server", server.address), slog.Any("err", err))
	}
	return answer
}

// exchange sends a query with a random id and returns the answer as the server sent it.
func (u *upstream) exchange(ctx context.Context, network string, server nameserver, query []byte) ([]byte, error) {
	var conn net.Conn
	err := inNamespace(server.namespace, func() (err error) {
		conn, err = (&net.Dialer{}).DialContext(ctx, network, netip.AddrPortFrom(server.address, u.port).String())
		return err
	})
	if conn != nil {
		defer conn.Close()
	}
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer stop()
	query = bytes.Clone(query)
	id := dns.Id()
	binary.BigEndian.PutUint16(query, id)
	messages := &dns.Conn{Conn: conn, UDPSize: maxAnswerSize + 1}
	if _, err := messages.Write(query); err != nil {
		return nil, err
	}
	for {
		var h dns.Header
		answer, err := messages.ReadMsgHeader(&h)
		switch {
		case err != nil:
			return nil, err
		case network == "udp" && len(answer) > maxAnswerSize:
			return nil, errors.New("the answer is too long")
		case h.Id == id:
			return answer, nil
		}
	}
}

func addressesOf(servers []nameserver) (all []netip.Addr) {
	for _, s := range servers {
		all = append(all, s.address)
	}
	return all
}

// hostServers returns the name servers of the host. It reads resolv.conf again if the file has
// changed.
func (u *upstream) hostServers() []nameserver {
	info, err := os.Stat(u.resolvConf)
	if err != nil {
		return parseServers(nil)
	}
	last := u.config.Load()
	if last != nil && os.SameFile(last.info, info) && last.info.ModTime().Equal(info.ModTime()) && last.info.Size() == info.Size() {
		return last.servers
	}
	f, err := os.Open(u.resolvConf)
	if err != nil {
		return parseServers(nil)
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, maxConfigSize))
	if err != nil {
		return parseServers(nil)
	}
	next := &hostConfig{info, parseServers(data)}
	u.config.Store(next)
	return next.servers
}

// parseServers returns the name servers of a resolv.conf. Without any, that is the local host,
// as in resolv.conf(5).
func parseServers(data []byte) (servers []nameserver) {
	if text, err := textfile.Decode(data); err == nil {
		data = text // else a comment in an old encoding, which does not matter
	}
	config, err := dns.ClientConfigFromReader(bytes.NewReader(data))
	if err == nil {
		for _, s := range config.Servers {
			if a, err := netip.ParseAddr(s); err == nil && !slices.Contains(servers, nameserver{address: a}) {
				servers = append(servers, nameserver{address: a})
			}
		}
	}
	if len(servers) == 0 {
		return []nameserver{{address: netip.AddrFrom4([4]byte{127, 0, 0, 1})}}
	}
	return servers[:min(len(servers), maxServers)]
}
