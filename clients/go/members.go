package kv

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	connectTimeout     = time.Second
	idleConnectionsMax = 64
)

// Config says how to reach a store.
type Config struct {
	Endpoints      []string    // http:// or https:// URLs, in order of preference
	Token          string      // a bearer token, or else
	User, Password string      // a user's login
	TLS            *tls.Config // by default, the system's trust store
}

// Client is safe for concurrent use. It connects at its first request.
type Client struct {
	config    Config
	transport *http.Transport
	preferred atomic.Uint64 // modulo the number of endpoints
	token     atomic.Value
	opening   chan struct{} // full while a session is being opened
	numbering sync.Mutex    // guards session and its fields
	session   *session
}

// New returns a client, or an error if an endpoint is no URL.
func New(config Config) (*Client, error) {
	if len(config.Endpoints) == 0 {
		return nil, errors.New("the client needs an endpoint")
	}
	endpoints := make([]string, len(config.Endpoints))
	for i, endpoint := range config.Endpoints {
		parsed, err := url.Parse(strings.TrimSpace(endpoint))
		if err != nil || parsed.Host == "" || (parsed.Scheme != "http" && parsed.Scheme != "https") {
			return nil, fmt.Errorf("the endpoint %q is not an http:// or https:// URL", endpoint)
		}
		endpoints[i] = parsed.Scheme + "://" + parsed.Host
	}
	config.Endpoints = endpoints
	c := &Client{config: config, opening: make(chan struct{}, 1), transport: &http.Transport{
		DialContext:         (&net.Dialer{Timeout: connectTimeout}).DialContext,
		TLSClientConfig:     config.TLS,
		TLSHandshakeTimeout: connectTimeout,
		MaxIdleConnsPerHost: idleConnectionsMax,
	}}
	c.token.Store(config.Token)
	return c, nil
}

// FromEnv reads etcdctl's variables, which "quorate-agent kv user add" prints and the Secret of a KvUser holds.
func FromEnv() (*Client, error) {
	env := func(name string) string { return os.Getenv("ETCDCTL_" + name) }
	if env("ENDPOINTS") == "" {
		return nil, errors.New("ETCDCTL_ENDPOINTS is not set")
	}
	config := Config{Endpoints: strings.Split(env("ENDPOINTS"), ","), User: env("USER"), Password: env("PASSWORD"), TLS: &tls.Config{}}
	if config.Password == "" {
		config.User, config.Password, _ = strings.Cut(config.User, ":")
	}
	if file := env("CACERT"); file != "" {
		pem, err := os.ReadFile(file)
		if err != nil {
			return nil, fmt.Errorf("ETCDCTL_CACERT: %w", err)
		}
		if config.TLS.RootCAs = x509.NewCertPool(); !config.TLS.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("ETCDCTL_CACERT: %s has no PEM certificate", file)
		}
	}
	if env("CERT") != "" {
		certificate, err := tls.LoadX509KeyPair(env("CERT"), env("KEY"))
		if err != nil {
			return nil, fmt.Errorf("ETCDCTL_CERT and ETCDCTL_KEY: %w", err)
		}
		config.TLS.Certificates = []tls.Certificate{certificate}
	}
	return New(config)
}

// Close closes the idle connections.
func (c *Client) Close() { c.transport.CloseIdleConnections() }

type reply struct {
	answer
	status int
	stream io.ReadCloser // the events of a watch
	sent   bool          // whether the member may have received the request, also with an error
}

func (r reply) refusal() error {
	return &RefusedError{r.status, cmp.Or(r.Error, r.Message, http.StatusText(r.status))}
}

// exchange sends one request. It logs in first, and again if the token has expired.
func (c *Client) exchange(ctx context.Context, endpoint, path string, r *request) (reply, error) {
	if token := c.token.Load().(string); token != "" || c.config.User == "" {
		got, err := c.roundTrip(ctx, endpoint+path, r, token)
		if got.status != http.StatusUnauthorized || c.config.User == "" {
			return got, err
		}
	}
	body, err := json.Marshal(map[string]string{"name": c.config.User, "password": c.config.Password})
	if err != nil {
		return reply{}, err
	}
	login, err := c.roundTrip(ctx, endpoint+"/v3/auth/authenticate", &request{method: http.MethodPost, body: body}, "")
	if login.sent = false; err != nil || login.status != http.StatusOK {
		return login, err
	}
	c.token.Store(login.Token)
	return c.roundTrip(ctx, endpoint+path, r, login.Token)
}

func (c *Client) roundTrip(ctx context.Context, url string, r *request, token string) (reply, error) {
	var sent atomic.Bool
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { sent.Store(true) }})
	call, err := http.NewRequestWithContext(ctx, r.method, url, bytes.NewReader(r.body))
	if err != nil {
		return reply{}, err
	}
	if token != "" {
		call.Header.Set("Authorization", "Bearer "+token)
	}
	if r.key != "" {
		// With this spelling, net/http does not repeat the request by itself while it still claims to be the first attempt.
		call.Header["idempotency-key"] = []string{r.key}
	}
	response, err := c.transport.RoundTrip(call)
	if err != nil {
		return reply{sent: sent.Load()}, err
	}
	got := reply{status: response.StatusCode, sent: true}
	if response.Header.Get("Content-Type") == "text/event-stream" {
		got.stream = response.Body
		return got, nil
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && json.Unmarshal(body, &got.answer) != nil {
		err = fmt.Errorf("the response with status %d is not from a store", got.status)
	}
	return got, err
}
