package kv

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"
)

const (
	idleTimeout   = 40 * time.Second // a member sends something every 15 seconds
	resumeTimeout = time.Minute      // how long a watch looks for another member
)

// Change is a put or a deletion.
type Change struct {
	Key      string
	Value    []byte
	Deleted  bool
	Revision uint64
}

// WatchOptions narrow a watch.
type WatchOptions struct {
	Exact bool   // watch only the key that equals the prefix
	From  uint64 // the first revision; by default, that of the next change
}

// Watch yields each change once, in revision order, and continues at another member if its own fails.
type Watch struct {
	client  *Client
	ctx     context.Context
	prefix  string
	options WatchOptions
	changes []Change
	stream  *bufio.Reader
	end     context.CancelFunc
}

// Watch starts a watch of the keys with a prefix. It lasts until ctx ends.
func (c *Client) Watch(ctx context.Context, prefix string, options WatchOptions) (*Watch, error) {
	w := &Watch{client: c, ctx: ctx, prefix: prefix, options: options}
	// The first event says where the watch begins. Without that, it could not resume.
	for w.stream == nil {
		if err := w.receive(defaultTimeout); err != nil {
			return nil, err
		}
	}
	return w, nil
}

// Next waits for the next change. After [ErrTimeout], it can be called again.
func (w *Watch) Next() (Change, error) {
	for len(w.changes) == 0 {
		if err := w.receive(resumeTimeout); err != nil {
			return Change{}, err
		}
	}
	change := w.changes[0]
	w.changes = w.changes[1:]
	return change, nil
}

func (w *Watch) connect(timeout time.Duration) error {
	r := newRequest(http.MethodGet, "/v1/watch/"+url.PathEscape(w.prefix), nil, []Option{Timeout(timeout)})
	r.query.Set("exact", strconv.FormatBool(w.options.Exact))
	if w.options.From != 0 {
		r.query.Set("from", strconv.FormatUint(w.options.From, 10))
	}
	ctx, end := context.WithCancel(w.ctx)
	got, err := w.client.send(ctx, r)
	if err == nil && got.stream == nil {
		err = errors.New("the endpoint sends no stream of events")
	}
	if err != nil {
		end()
		return err
	}
	w.stream, w.end = bufio.NewReader(got.stream), end
	return nil
}

// receive gets one whole revision, or nothing if the stream breaks.
func (w *Watch) receive(timeout time.Duration) error {
	if err := w.ctx.Err(); err != nil {
		return err
	}
	if w.stream == nil {
		if err := w.connect(timeout); err != nil {
			return err
		}
	}
	idle := time.AfterFunc(idleTimeout, w.end)
	defer idle.Stop()
	var changes []Change
	for fields := map[string]string{}; ; idle.Reset(idleTimeout) {
		line, err := w.stream.ReadString('\n')
		if err != nil {
			w.end()
			w.stream = nil
			if w.ctx.Err() == nil {
				w.client.preferred.Add(1)
			}
			return nil
		}
		if name, content, isField := strings.Cut(strings.TrimSuffix(line, "\n"), ": "); isField || line != "\n" {
			fields[name] = content
			continue
		}
		if event := fields["event"]; event != "" {
			change, err := changeOf(event, fields["data"])
			if err != nil {
				return err
			}
			changes = append(changes, change)
		}
		// Only the last event of a revision has an ID.
		if id, err := strconv.ParseUint(fields["id"], 10, 64); err == nil {
			w.changes, w.options.From = changes, id+1
			return nil
		}
		clear(fields)
	}
}

func changeOf(event, text string) (Change, error) {
	var data answer
	if err := json.Unmarshal([]byte(text), &data); err != nil {
		return Change{}, err
	}
	switch event {
	case "compacted":
		return Change{}, fmt.Errorf("%w: the oldest one is %d", ErrCompacted, data.Oldest)
	case "refused":
		return Change{}, &RefusedError{data.Status, data.Error}
	}
	key, keyErr := decode(data.Key, data.KeyEncoding)
	value, err := decode(data.Value, data.Encoding)
	return Change{string(key), value, event == "delete", data.Revision}, errors.Join(keyErr, err)
}
