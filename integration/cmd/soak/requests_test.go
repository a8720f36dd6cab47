package main

import (
	"slices"
	"testing"
	"time"
)

func TestRequestsMayKeepFailingOnlyWhileExplainFindsAFault(t *testing.T) {
	t.Parallel()
	const s = int64(time.Second)
	failing := func(from, to int64, cause string) (all []failedRequest) {
		for at := from; at <= to; at += 2 {
			all = append(all, failedRequest{Host: "m1", At: at * s, Cause: cause})
		}
		return all
	}
	on := func(host string, from, to int64) []hostFault {
		return []hostFault{{Host: host, From: from * s, To: to * s}}
	}
	for name, tt := range map[string]struct {
		failed []failedRequest
		faults []hostFault
		ok     bool
	}{
		"no request fails":               {nil, nil, true},
		"a short outage":                 {failing(0, 30, ""), nil, true},
		"a long outage":                  {failing(0, 32, ""), nil, false},
		"two short outages":              {slices.Concat(failing(40, 60, ""), failing(0, 20, "")), nil, true},
		"explained in time":              {slices.Concat(failing(0, 20, ""), failing(22, 90, "w1 is down")), nil, true},
		"explained only at first":        {slices.Concat(failing(0, 20, "w1 is down"), failing(22, 90, "")), nil, false},
		"through a host with a fault":    {failing(0, 60, ""), on("m1", 0, 60), true},
		"through a repaired host":        {failing(0, 60, ""), on("m1", 0, 10), false},
		"during a fault of another host": {failing(0, 60, ""), on("w1", 0, 60), false},
		"during two short faults":        {failing(0, 40, ""), slices.Concat(on("w1", 0, 20), on("w2", 21, 40)), true},
	} {
		if err := checkRequests(history{failedRequests: tt.failed, hostFaults: tt.faults}); (err == nil) != tt.ok {
			t.Errorf("%s: %v, want it to pass: %t", name, err, tt.ok)
		}
	}
}
