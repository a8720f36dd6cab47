package metrics

import (
	"strings"

	"github.com/prometheus/client_golang/prometheus"
)

var methodLabels = []string{"service", "method"}

var rpcMetrics = []metric{
	values(prometheus.CounterValue, "rpc_calls_total", "Finished calls and streams, by gRPC code.", []string{"service", "method", "code"},
		func(f *Sample, send emit) {
			for _, m := range f.RPC.Methods {
				service, method := split(m.Method)
				for code, n := range m.Codes {
					send(float64(n), service, method, code)
				}
			}
		}),
	rpcDurations(),
	values(prometheus.GaugeValue, "rpc_in_flight", "Calls and streams in progress.", []string{"kind"}, func(f *Sample, send emit) {
		send(float64(f.RPC.Calls), "call")
		send(float64(f.RPC.Streams), "stream")
	}),
}

func rpcDurations() metric {
	desc := prometheus.NewDesc("skep_rpc_call_duration_seconds", "Duration of unary calls, with refused ones.", methodLabels, nil)
	return metric{desc, func(s *Sample, out chan<- prometheus.Metric) {
		for _, m := range s.RPC.Methods {
			if m.Took.Count == 0 {
				continue // a stream, or the first call has not finished
			}
			service, method := split(m.Method)
			out <- prometheus.MustNewConstHistogram(desc, m.Took.Count, m.Took.Sum, m.Took.Buckets, service, method)
		}
	}}
}

// split splits the full name of a method: "/skep.ca.v1.Authority/Renew" is Renew of
// skep.ca.v1.Authority.
func split(full string) (service, method string) {
	service, method, _ = strings.Cut(strings.TrimPrefix(full, "/"), "/")
	return service, method
}
