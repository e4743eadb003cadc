package kv

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	defaultTimeout   = 5 * time.Second       // outlasts an election
	grace            = 2 * time.Second       // how long a member may be silent beyond a request's timeout
	settleTimeout    = 10 * time.Second      // how long after its timeout the client tries to learn a write's outcome
	blockingPatience = 30 * time.Second      // how long a member may be silent before a blocking request moves on
	pause            = 50 * time.Millisecond // the pause after all members have failed
)

type request struct {
	method, path, key        string
	query                    url.Values
	body                     []byte
	local, blocking, isWrite bool
	timeout                  time.Duration
	deadline                 time.Time
}

func newRequest(method, path string, body []byte, options []Option) *request {
	r := &request{method: method, path: path, body: body, query: url.Values{}}
	for _, option := range options {
		option(r)
	}
	r.deadline = time.Now().Add(cmp.Or(r.timeout, defaultTimeout))
	return r
}

func (r *request) isOverBy(margin time.Duration) bool {
	return !r.blocking && time.Since(r.deadline) >= margin
}

// The store applies each sequence number of a session at most once.
type session struct {
	id, last uint64
	inFlight []uint64 // in rising order
}

// write sends a request under new request IDs, for as long as each of them is certain not to be applied.
func (c *Client) write(ctx context.Context, r *request) (reply, error) {
	for r.isWrite = true; ; sleep(ctx) {
		finish, err := c.identify(ctx, r)
		if err != nil {
			return reply{}, err
		}
		got, err := c.send(ctx, r)
		finish(got.status == http.StatusGone)
		if err != nil || got.status < 300 {
			return got, err
		}
		if r.isOverBy(0) {
			return reply{}, ErrTimeout
		}
	}
}

// identify gives a write its request ID. The caller must call finish after the last attempt with it.
func (c *Client) identify(ctx context.Context, r *request) (finish func(isSessionLost bool), err error) {
	c.numbering.Lock()
	s := c.session
	c.numbering.Unlock()
	// Opening a session needs a quorum.
	if s == nil && r.local {
		key := make([]byte, 16)
		_, err = rand.Read(key)
		r.key = hex.EncodeToString(key)
		return func(bool) {}, err
	}
	if s == nil {
		if s, err = c.openSession(ctx, r); err != nil {
			return nil, err
		}
	}
	c.numbering.Lock()
	defer c.numbering.Unlock()
	s.last++
	seq := s.last
	s.inFlight, r.key = append(s.inFlight, seq), ""
	numbers := map[string]uint64{"session": s.id, "seq": seq, "floor": s.inFlight[0]}
	for name, number := range numbers {
		r.query.Set(name, strconv.FormatUint(number, 10))
	}
	return func(isSessionLost bool) {
		c.numbering.Lock()
		defer c.numbering.Unlock()
		maps.DeleteFunc(r.query, func(name string, _ []string) bool { return numbers[name] != 0 })
		s.inFlight = slices.DeleteFunc(s.inFlight, func(other uint64) bool { return other == seq })
		if isSessionLost && c.session == s {
			c.session = nil
		}
	}, nil
}

func (c *Client) openSession(ctx context.Context, r *request) (*session, error) {
	var late <-chan time.Time
	if !r.blocking {
		late = time.After(time.Until(r.deadline))
	}
	select {
	case c.opening <- struct{}{}:
		defer func() { <-c.opening }()
	case <-late:
		return nil, ErrTimeout
	case <-ctx.Done():
		return nil, fmt.Errorf("%w: %w", ErrTimeout, ctx.Err())
	}
	c.numbering.Lock()
	s := c.session
	c.numbering.Unlock()
	if s != nil {
		return s, nil
	}
	open := &request{method: http.MethodPost, path: "/v1/sessions", query: url.Values{}, blocking: r.blocking, deadline: r.deadline}
	got, err := c.send(ctx, open)
	if err != nil {
		return nil, err
	}
	c.numbering.Lock()
	defer c.numbering.Unlock()
	c.session = &session{id: got.Session}
	return c.session, nil
}

// send tries one member after another until the outcome is certain. For a write, a status of 410 or 504 means that it was
// not applied, and needs a new request ID.
func (c *Client) send(ctx context.Context, r *request) (reply, error) {
	if r.blocking && r.timeout != 0 {
		return reply{}, errors.New("a blocking request has no timeout")
	}
	members, inDoubt := uint64(len(c.config.Endpoints)), false
	for failures := uint64(1); ; failures++ {
		member := c.preferred.Load()
		got, err := c.attempt(ctx, c.config.Endpoints[member%members], r, inDoubt)
		isUnavailable := err != nil || got.status >= http.StatusBadGateway && got.status <= http.StatusGatewayTimeout
		if isUnavailable {
			c.preferred.CompareAndSwap(member, member+1)
		}
		switch {
		case err == nil && (got.status < 300 || got.Write == "never" || r.isWrite && got.status == http.StatusGone && !inDoubt):
			return got, nil
		case !isUnavailable && inDoubt:
			return reply{}, fmt.Errorf("%w, because its retry failed: %v", ErrUnknown, got.refusal())
		case got.Oldest != 0:
			return reply{}, fmt.Errorf("%w: %s", ErrCompacted, got.Error)
		case !isUnavailable:
			return reply{}, got.refusal()
		}
		inDoubt = inDoubt || r.isWrite && got.sent && (err != nil || got.status != http.StatusServiceUnavailable)
		problem := cmp.Or(ctx.Err(), err, errors.New(got.refusal().Error()))
		if inDoubt && (ctx.Err() != nil || r.isOverBy(settleTimeout)) {
			return reply{}, fmt.Errorf("%w; last error: %w", ErrUnknown, problem)
		}
		if !inDoubt && (ctx.Err() != nil || r.isOverBy(0)) {
			return reply{}, fmt.Errorf("%w; last error: %w", ErrTimeout, problem)
		}
		if failures%members == 0 {
			sleep(ctx)
		}
	}
}

func (c *Client) attempt(ctx context.Context, endpoint string, r *request, inDoubt bool) (reply, error) {
	query, left := maps.Clone(r.query), max(time.Until(r.deadline), 0)
	patience := left + grace
	if r.blocking {
		query.Set("blocking", "true")
		patience = blockingPatience
	} else if !r.local || r.timeout != 0 {
		// Without any time left, a member cancels a write unless it has been applied.
		query.Set("timeoutMs", strconv.FormatInt(max(left.Milliseconds(), 1), 10))
	}
	if r.local {
		query.Set("consistent", "false")
	}
	if r.isWrite && !inDoubt {
		query.Set("first", "true")
	}
	// A watch's stream outlives this call, and ends with the caller's context.
	ctx, cancel := context.WithCancel(ctx)
	defer time.AfterFunc(patience, cancel).Stop()
	got, err := c.exchange(ctx, endpoint, r.path+"?"+strings.ReplaceAll(query.Encode(), "+", "%20"), r)
	if got.stream == nil {
		cancel()
	}
	return got, err
}

func sleep(ctx context.Context) {
	select {
	case <-ctx.Done():
	case <-time.After(pause):
	}
}
