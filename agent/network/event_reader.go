package network

import (
	"errors"
	"os"
)

// A subscription receives events of the kernel.
type subscription struct {
	// forward passes the events on until the subscription ends. After close, it returns [os.ErrClosed].
	forward func() error
	close   func()
}

// An eventReader owns a subscription and the goroutine that reads it.
type eventReader struct {
	close   func()        // that of the subscription; nil: there is none
	ended   chan struct{} // closed when the goroutine has ended
	failing bool          // the last attempt to subscribe has failed
}

// keep subscribes or ends the subscription, as wanted. It subscribes again if the subscription has failed. warn gets each such
// failure, and the first of a series of failed attempts.
func (r *eventReader) keep(wanted bool, subscribe func() (subscription, error), warn func(error)) {
	select {
	case <-r.ended:
		r.stop()
	default:
	}
	if !wanted {
		r.stop()
		return
	}
	if r.isSubscribed() {
		return
	}
	s, err := subscribe()
	if err != nil && !r.failing {
		warn(err)
	}
	if r.failing = err != nil; r.failing {
		return
	}
	ended := make(chan struct{})
	r.close, r.ended = s.close, ended
	go func() {
		defer close(ended)
		if err := s.forward(); !errors.Is(err, os.ErrClosed) {
			warn(err)
		}
	}()
}

func (r *eventReader) isSubscribed() bool { return r.close != nil }

// stop ends the subscription, if there is one, and waits for its goroutine.
func (r *eventReader) stop() {
	if r.isSubscribed() {
		r.close()
		<-r.ended
		r.close, r.ended = nil, nil
	}
}
