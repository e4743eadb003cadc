// Package kv is the client of Quorate's key-value store. It fails over between members, and applies each write at most
// once. A write that fails with [ErrTimeout] or a [RefusedError] was not applied, and never will be. Only after
// [ErrUnknown] can it be either.
package kv

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"time"
)

var (
	// ErrTimeout means that no quorum responded in time, or that the context ended before a write was sent.
	ErrTimeout = errors.New("timeout: nothing was changed")
	// ErrUnknown means that a write may or may not be applied.
	ErrUnknown = errors.New("the write may or may not be applied")
	// ErrCompacted means that the store no longer has the changes that a watch needs. Read the keys, and watch again.
	ErrCompacted = errors.New("the revision has been compacted")
)

// RefusedError is the store's refusal of a request, which changed nothing.
type RefusedError struct {
	Status  int // the HTTP status
	Message string
}

func (e *RefusedError) Error() string { return fmt.Sprintf("%s (status %d)", e.Message, e.Status) }

// Response is the store's response.
type Response struct {
	Valid    bool // false if the key is absent, or a comparison has failed
	Value    []byte
	Revision uint64
	Queued   bool   // an offline write on one member's disk, which a quorum commits later
	Gap      bool   // lines before this copy of a log may not have been extracted
	Reason   string // why no lines were extracted from this copy of a log
}

// Option changes the consistency or the timeout of one call.
type Option func(*request)

// Consistent with false lets one member respond alone: a read may be stale, and Set may be queued.
func Consistent(is bool) Option { return func(r *request) { r.local = !is } }

// Blocking with true makes a call wait until it is served or its context ends.
func Blocking(is bool) Option { return func(r *request) { r.blocking = is } }

// Timeout replaces the default of five seconds. Prefer it to a context's deadline, which leaves the client no time to
// learn what has become of a write.
func Timeout(after time.Duration) Option { return func(r *request) { r.timeout = after } }

// Position says where a copy lies in its log. With the zero value, the copy must provably continue the known log.
type Position struct{ query url.Values }

// InFile places a copy that begins offset bytes into a file. No other file of the server may ever have this identity.
func InFile(identity string, offset uint64) Position {
	return Position{url.Values{"file": {identity}, "offset": {strconv.FormatUint(offset, 10)}}}
}

// ByTimestamps places lines that begin with RFC 3339 timestamps. offset is the number of earlier lines with the copy's
// first timestamp, so 0 for a whole log. If it is negative, no line with that timestamp is extracted from this copy.
func ByTimestamps(offset int) Position {
	query := url.Values{"timestamps": {"true"}}
	if offset >= 0 {
		query.Set("offset", strconv.Itoa(offset))
	}
	return Position{query}
}

// Get reads a key.
func (c *Client) Get(ctx context.Context, key string, options ...Option) (Response, error) {
	return respond(c.send(ctx, newRequest(http.MethodGet, "/v1/kv/"+url.PathEscape(key), nil, options)))
}

// Set stores a value.
func (c *Client) Set(ctx context.Context, key string, value []byte, options ...Option) (Response, error) {
	return respond(c.write(ctx, newRequest(http.MethodPut, "/v1/kv/"+url.PathEscape(key), value, options)))
}

// Swap stores newValue if the key has oldValue, which if empty also matches an absent key. Otherwise the response is not
// Valid, and has the current value. It always needs a quorum.
func (c *Client) Swap(ctx context.Context, key string, oldValue, newValue []byte, options ...Option) (Response, error) {
	text := base64.StdEncoding.EncodeToString
	body, err := json.Marshal(map[string]string{"oldValue": text(oldValue), "newValue": text(newValue), "encoding": "base64"})
	if err != nil {
		return Response{}, err
	}
	return respond(c.write(ctx, newRequest(http.MethodPost, "/v1/kv/"+url.PathEscape(key)+"/swap", body, options)))
}

// GetLastLog returns those whole lines of a copy of a server's log that no caller has received. It always needs a quorum.
func (c *Client) GetLastLog(ctx context.Context, server string, log []byte, at Position, options ...Option) (Response, error) {
	r := newRequest(http.MethodPost, "/v1/logs/"+url.PathEscape(server)+"/extract", log, options)
	for name, values := range at.query {
		r.query[name] = values
	}
	r.query.Set("wholeLines", "true")
	return respond(c.write(ctx, r))
}

// answer has the fields of the store's responses and events, and of a login.
type answer struct {
	Valid, Remembered, Gap                           bool
	Key, KeyEncoding, Value, Encoding, Write, Reason string
	Error, Message, Token                            string
	Revision, Session, Oldest                        uint64
	Status                                           int
}

func decode(text, encoding string) ([]byte, error) {
	if encoding == "" {
		return []byte(text), nil
	}
	return base64.StdEncoding.DecodeString(text)
}

func respond(r reply, err error) (Response, error) {
	if err != nil {
		return Response{}, err
	}
	value, err := decode(r.Value, r.Encoding)
	return Response{r.Valid, value, r.Revision, r.Remembered, r.Gap, r.Reason}, err
}
