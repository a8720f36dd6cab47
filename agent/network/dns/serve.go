package dns

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/miekg/dns"
)

const (
	// maxQueries limits the queries over UDP that are answered at the same time. At the limit,
	// further queries wait in the socket's buffer, and the kernel drops those that do not fit.
	maxQueries = 2 * maxForwarded
	// maxQuerySize is the maximum size of a query over UDP in bytes. The server refuses what
	// remains of a longer one.
	maxQuerySize = 1232
	// maxConnections and maxConnectionsEach limit the TCP connections of all containers and of
	// one [holder]. At the limit, the server closes a new connection.
	maxConnections     = 256
	maxConnectionsEach = 64
	// idleTimeout limits how long a connection waits for the next query, and how long a client
	// takes to read an answer.
	idleTimeout = 10 * time.Second
	// errorPause is the pause after an error of a socket, which repeats at once if the host
	// lacks memory or file descriptors.
	errorPause = 100 * time.Millisecond
	// addressSize is the size of an address record in an answer, in bytes.
	addressSize = 16
)

// client is a container that asks.
type client struct {
	address netip.Addr
	network string // "udp" or "tcp"
}

// serveUDP answers queries until closing ends, and returns when all are answered.
func (s *server) serveUDP(closing context.Context) {
	defer s.udp.Close() //nolint:errcheck // all answers are sent
	stop := context.AfterFunc(closing, func() { _ = s.udp.SetReadDeadline(time.Now()) })
	defer stop()
	var running sync.WaitGroup
	defer running.Wait()
	for slots := make(chan struct{}, maxQueries); ; {
		slots <- struct{}{}
		query := make([]byte, maxQuerySize)
		n, from, err := s.udp.ReadFromUDPAddrPort(query)
		if closing.Err() != nil && err != nil {
			return
		}
		if err != nil {
			s.pause(closing, err)
			<-slots
			continue
		}
		running.Go(func() {
			defer func() { <-slots }()
			answer := s.respond(context.WithoutCancel(closing), client{from.Addr().Unmap(), "udp"}, query[:n])
			if answer == nil {
				return
			}
			if _, err := s.udp.WriteToUDPAddrPort(answer, from); err != nil {
				s.cfg.Log.DebugContext(closing, "sending an answer failed", slog.Any("client", from), slog.Any("err", err))
			}
		})
	}
}

// serveTCP answers connections until closing ends, and returns when all have ended.
func (s *server) serveTCP(closing context.Context) {
	stop := context.AfterFunc(closing, func() { _ = s.tcp.Close() })
	defer stop()
	var running sync.WaitGroup
	defer running.Wait()
	for limit := newLimiter(maxConnections, maxConnectionsEach); ; {
		conn, err := s.tcp.AcceptTCP()
		if closing.Err() != nil && err != nil {
			return
		}
		if err != nil {
			s.pause(closing, err)
			continue
		}
		from := conn.RemoteAddr().(*net.TCPAddr).AddrPort().Addr().Unmap()
		h := s.holderOf(from)
		if !limit.acquire(h) {
			s.cfg.Log.WarnContext(closing, "too many DNS connections, closing a new one", slog.Any("client", from))
			_ = conn.Close()
			continue
		}
		running.Go(func() {
			defer limit.release(h)
			s.serveConn(closing, conn, client{from, "tcp"})
		})
	}
}

// serveConn answers the queries of one connection.
func (s *server) serveConn(closing context.Context, conn *net.TCPConn, c client) {
	defer conn.Close() //nolint:errcheck // all answers are sent
	// The client still receives the answer that it waits for.
	stop := context.AfterFunc(closing, func() { _ = conn.CloseRead() })
	defer stop()
	for messages := (&dns.Conn{Conn: conn}); ; {
		if conn.SetReadDeadline(time.Now().Add(idleTimeout)) != nil {
			return
		}
		query, err := messages.ReadMsgHeader(nil)
		if err != nil {
			return
		}
		answer := s.respond(context.WithoutCancel(closing), c, query)
		if answer == nil || conn.SetWriteDeadline(time.Now().Add(idleTimeout)) != nil {
			return
		}
		if _, err := messages.Write(answer); err != nil {
			return
		}
	}
}

// pause logs an error of a socket and waits before the next attempt.
func (s *server) pause(ctx context.Context, err error) {
	s.cfg.Log.ErrorContext(ctx, "receiving DNS queries failed, will retry", slog.Any("err", err))
	select {
	case <-ctx.Done():
	case <-time.After(errorPause):
	}
}

// respond returns the answer to a message, or nil if the message is not a query.
func (s *server) respond(ctx context.Context, c client, message []byte) []byte {
	var q dns.Msg
	err := q.Unpack(message)
	if len(message) < headerSize || q.Response {
		return nil
	}
	if err != nil || len(q.Question) != 1 {
		return reply(&q, c, dns.RcodeFormatError, nil)
	}
	asker, known := (*s.names.Load())[c.address]
	switch kind := q.Question[0].Qtype; {
	case q.Opcode != dns.OpcodeQuery:
		return reply(&q, c, dns.RcodeNotImplemented, nil)
	case kind == dns.TypeAXFR || kind == dns.TypeIXFR:
		// A name server may give its zones to its own host, from which the query would come.
		return reply(&q, c, dns.RcodeRefused, nil)
	case !known:
		s.cfg.Log.WarnContext(ctx, "refusing a DNS query of an unknown container", slog.Any("client", c.address))
		return reply(&q, c, dns.RcodeServerFailure, nil)
	}
	// One record more than fits, so that reply marks the answer as truncated.
	records, exists := asker.lookup(q.Question[0], answerSize(&q, c)/addressSize+1)
	switch {
	case exists:
		return reply(&q, c, dns.RcodeSuccess, records)
	case asker.isInternal() && len(asker.nameservers) == 0:
		// An error would let some clients wait and retry.
		return reply(&q, c, dns.RcodeNameError, nil)
	}
	if answer := s.upstream.ask(ctx, c, s.holderOf(c.address), asker.nameservers, &q, message); answer != nil {
		return answer
	}
	return reply(&q, c, dns.RcodeServerFailure, nil)
}

// headerSize is the size of a message's header, its smallest part, in bytes.
const headerSize = 12

// maxDatagramSize is the size of the largest UDP packet over IPv4 in bytes, without its headers.
const maxDatagramSize = 65507

// answerSize returns how many bytes of an answer the client accepts.
func answerSize(q *dns.Msg, c client) int {
	if c.network == "tcp" {
		return dns.MaxMsgSize
	}
	if opt := q.IsEdns0(); opt != nil {
		return min(max(int(opt.UDPSize()), dns.MinMsgSize), maxDatagramSize)
	}
	return dns.MinMsgSize
}

// reply returns an answer with as many of the records as the client accepts. Over UDP it
// marks an incomplete answer, and the client asks again over TCP.
func reply(q *dns.Msg, c client, code int, records []dns.RR) []byte {
	r := new(dns.Msg).SetRcode(q, code)
	r.RecursionAvailable = true // else glibc ignores an answer without records
	r.Answer = records
	if opt := q.IsEdns0(); opt != nil {
		r.SetEdns0(maxQuerySize, opt.Do())
	}
	r.Truncate(answerSize(q, c))
	if c.network == "tcp" {
		r.Truncated = false // there is no larger answer to ask for
	}
	answer, err := r.Pack()
	if err != nil {
		return nil // only a question that cannot be repeated
	}
	return answer
}
