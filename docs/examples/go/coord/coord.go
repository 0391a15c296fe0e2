// Package coord takes locks, elects leaders and watches settings through
// coord's HTTP gateways. Copy this file into your module. It needs Go 1.27.
package coord

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

const (
	defaultTTL     = 15 * time.Second
	longPoll       = 10 * time.Second // well below the timeouts of proxies
	maxTimeout     = 3 * time.Second
	releaseTimeout = 8 * time.Second
	retryPause     = 500 * time.Millisecond
)

// ErrLockLost means that a lock ended before its work did.
var ErrLockLost = errors.New("coord: lock lost")

// Error is a refusal by a gateway or a proxy.
type Error struct {
	Status int
	Code   string // such as "login" or "forbidden"; empty if a proxy refused
	Detail string
}

func (e *Error) Error() string {
	return fmt.Sprintf("HTTP %d: %s", e.Status, e.Detail)
}

// Config configures a Client. Only Gateways is required.
type Config struct {
	Gateways []string // such as "https://coord-1:4181"
	User     string
	Password string
	TLS      *tls.Config   // default: trust the system's authorities
	TTL      time.Duration // how long a dead holder blocks a lock; default: 15 s
	Logger   *log.Logger   // reports retries and losses; default: log.Default()
}

// Client uses one gateway until it fails, and then the next.
// It is safe for concurrent use.
type Client struct {
	config    Config
	gateways  []*url.URL
	current   atomic.Int32  // index into gateways
	timeout   time.Duration // for one attempt, in addition to its wait
	transport *http.Transport
}

// New checks the configuration. It does not connect.
func New(config Config) (*Client, error) {
	if config.TTL == 0 {
		config.TTL = defaultTTL
	}
	if config.Logger == nil {
		config.Logger = log.Default()
	}
	if config.TTL < time.Second {
		return nil, fmt.Errorf("coord: TTL must be at least 1s, not %s", config.TTL)
	}
	if len(config.Gateways) == 0 {
		return nil, errors.New("coord: name at least one gateway")
	}
	c := &Client{config: config, timeout: config.TTL / 5}
	if c.timeout > maxTimeout {
		c.timeout = maxTimeout
	}
	for i, address := range config.Gateways {
		u, err := url.Parse(strings.TrimRight(address, "/"))
		if err != nil || u.Host == "" || u.User != nil || (u.Scheme != "http" && u.Scheme != "https") {
			// The address is left out because it may contain a password.
			return nil, fmt.Errorf("coord: gateway %d must be http(s)://HOST:PORT, without a login", i+1)
		}
		c.gateways = append(c.gateways, u)
	}
	c.transport = &http.Transport{
		TLSClientConfig:     config.TLS,
		TLSHandshakeTimeout: maxTimeout,
		IdleConnTimeout:     time.Minute,
		// HTTP/2 is off because it would retry on the connection that hangs.
		TLSNextProto: map[string]func(string, *tls.Conn) http.RoundTripper{},
	}
	return c, nil
}

// Work runs under a lock, and must stop as soon as ctx is done.
// The token is a fencing token: each holder gets a greater one.
type Work func(ctx context.Context, token int64) error

// WithLock waits for the lock at path, runs work, and releases the lock.
// It returns work's error, or one that wraps ErrLockLost.
//
// Canceling ctx leaves the queue, or tells work to stop. The lock is still
// renewed until work returns.
func (c *Client) WithLock(ctx context.Context, path string, work Work) error {
	return c.withLock(ctx, path, "", work)
}

// Lead stands for election under a name, and runs work once it is elected.
// If it loses the lead, it cancels work and stands again. Otherwise it
// behaves like WithLock.
func (c *Client) Lead(ctx context.Context, path, name string, work Work) error {
	for {
		// Work's error is kept apart, because it may be the loss of another lock.
		var workErr error
		err := c.withLock(ctx, path, name, func(ctx context.Context, token int64) error {
			workErr = work(ctx, token)
			return nil
		})
		if err == nil {
			return workErr
		}
		if !errors.Is(err, ErrLockLost) {
			return err
		}
		c.config.Logger.Printf("%v; standing for election again", err)
	}
}

// WatchLeader calls changed with the leader's name, or "" if nobody leads,
// and again when the name changes. A holder without a name also gives "".
// It returns as Watch does.
func (c *Client) WatchLeader(ctx context.Context, path string, changed func(name string)) error {
	var last *string
	return c.poll(ctx, resource("locks", path), func(res *response) error {
		var lock struct{ Holder struct{ Data string } }
		if err := json.Unmarshal(res.body, &lock); err != nil {
			return err
		}
		if name := lock.Holder.Data; last == nil || name != *last {
			last = &name
			changed(name)
		}
		return nil
	})
}

// Watch calls changed with the data at path, and again when they change.
// It may skip a value that is replaced quickly. It blocks until ctx is done
// or a gateway refuses the request.
func (c *Client) Watch(ctx context.Context, path string, changed func(data []byte, exists bool)) error {
	return c.poll(ctx, resource("data", path), func(res *response) error {
		if res.status == http.StatusNotFound {
			changed(nil, false)
		} else {
			changed(res.body, true)
		}
		return nil
	})
}

func (c *Client) poll(ctx context.Context, path string, changed func(*response) error) error {
	req := request{method: http.MethodGet, path: path}
	for {
		res, err := c.do(ctx, req)
		switch {
		case err != nil:
		case res.status == http.StatusNotModified:
		case res.status == http.StatusOK && res.etag != "", res.isMissing():
			req.etag = res.etag
			req.wait = longPoll
			err = changed(res)
		default:
			err = res.refusal()
		}
		if err != nil {
			return fmt.Errorf("coord: watching %s: %w", path, err)
		}
	}
}

// A hold is one turn at a lock, from joining the queue to the release.
type hold struct {
	client   *Client
	path     string
	id       string // secret: whoever knows it can release the lock
	token    int64  // 0 until the lock is granted
	deadline time.Time
	gateway  int32 // index of the gateway that was last asked for the lock
}

func (c *Client) withLock(ctx context.Context, path, name string, work Work) (err error) {
	if err := ctx.Err(); err != nil {
		return err
	}
	id := make([]byte, 16)
	if _, err := rand.Read(id); err != nil {
		return err
	}
	h := &hold{client: c, path: path, id: hex.EncodeToString(id), gateway: c.current.Load()}
	defer func() {
		if err := h.release(); err != nil {
			c.config.Logger.Printf("coord: could not release %s, leaving it to expire: %v", path, err)
		}
	}()
	if err := h.acquire(ctx, name); err != nil {
		return fmt.Errorf("coord: locking %s: %w", path, err)
	}

	ctx, stopWork := context.WithCancel(ctx)
	// Renewals outlive ctx, because work needs the lock while it shuts down.
	renewing, stopRenewing := context.WithCancel(context.Background())
	lost := make(chan error, 1)
	go func() {
		defer stopWork()
		lost <- h.keepAlive(renewing, stopWork)
	}()
	defer func() {
		stopRenewing()
		if cause := <-lost; cause != nil {
			err = fmt.Errorf("%w: %s: %v", ErrLockLost, path, cause)
		}
	}()
	return work(ctx, h.token)
}

func (h *hold) request(method string) request {
	return request{method: method, path: resource("locks", h.path), holder: h.id, token: h.token}
}

func (h *hold) acquire(ctx context.Context, name string) error {
	req := h.request(http.MethodPut)
	req.body = name
	req.ttl = h.client.config.TTL
	// The first wait is short, so that a gateway that hangs is noticed soon.
	for req.wait = time.Second; ; req.wait = longPoll {
		res, err := h.client.doFrom(ctx, req, h.client.current.Load(), &h.gateway)
		if err != nil {
			return err
		}
		if res.refusal().Code == "held" {
			continue // asking again at once keeps the place in the queue
		}
		token, deadline, err := res.grant()
		if err != nil {
			return err
		}
		// A grant that arrives late may have expired: ask for it again.
		if time.Until(deadline) > req.ttl/2 {
			h.token = token
			h.deadline = deadline
			return ctx.Err()
		}
	}
}

// keepAlive renews the lock. It returns nil when ctx is done, or else the
// reason why the lock was lost.
func (h *hold) keepAlive(ctx context.Context, expired func()) error {
	for {
		// This timer stops the work even if the renewal blocks in the logger.
		timer := time.AfterFunc(time.Until(h.deadline), expired)
		deadline, err := h.renewAfter(ctx, h.client.config.TTL/5)
		timer.Stop()
		switch {
		case time.Until(h.deadline) <= 0:
			return errors.New("no gateway renewed it in time")
		case errors.Is(err, context.Canceled):
			return nil
		case err != nil:
			return err
		}
		h.deadline = deadline
	}
}

func (h *hold) renewAfter(ctx context.Context, delay time.Duration) (time.Time, error) {
	ctx, cancel := context.WithDeadline(ctx, h.deadline)
	defer cancel()
	sleep(ctx, delay)
	res, err := h.client.do(ctx, h.request(http.MethodPut))
	if err != nil {
		return time.Time{}, err
	}
	_, deadline, err := res.grant()
	return deadline, err
}

// release gives up the lock, or the place in its queue.
func (h *hold) release() error {
	ctx, cancel := context.WithTimeout(context.Background(), releaseTimeout)
	defer cancel()
	req := h.request(http.MethodDelete)
	for {
		first := h.client.current.Load()
		if req.token == 0 {
			// Only this gateway can stop a request for the lock that is still on its way.
			first = h.gateway
		}
		res, err := h.client.doFrom(ctx, req, first, new(int32))
		if err != nil {
			return err
		}
		if res.status == http.StatusNoContent || res.status == http.StatusGone {
			return nil
		}
		// If the lock was granted while we were leaving, the refusal has its token.
		var conflict struct{ Token int64 }
		if req.token != 0 || json.Unmarshal(res.body, &conflict) != nil || conflict.Token == 0 {
			return res.refusal()
		}
		req.token = conflict.Token
	}
}

type request struct {
	method, path, body, etag, holder string
	token                            int64
	ttl, wait                        time.Duration
}

func (r request) query() string {
	query := url.Values{}
	if r.holder != "" {
		query.Set("holder", r.holder)
	}
	if r.token != 0 {
		query.Set("token", strconv.FormatInt(r.token, 10))
	}
	if r.ttl != 0 {
		query.Set("ttl", fmt.Sprintf("%dms", r.ttl.Milliseconds()))
	}
	if r.wait != 0 {
		query.Set("wait", r.wait.String())
	}
	return query.Encode()
}

type response struct {
	status int
	etag   string
	body   []byte
	sent   time.Time // when the request began
}

func (r *response) grant() (token int64, deadline time.Time, err error) {
	var grant struct {
		Token   int64 `json:"token"`
		ValidMS int64 `json:"valid_ms"`
	}
	if r.status != http.StatusOK || json.Unmarshal(r.body, &grant) != nil || grant.Token == 0 {
		return 0, time.Time{}, r.refusal()
	}
	return grant.Token, r.sent.Add(time.Duration(grant.ValidMS) * time.Millisecond), nil
}

func (r *response) refusal() *Error {
	var refusal Error
	if json.Unmarshal(r.body, &refusal) != nil || refusal.Code == "" {
		// A proxy's error page may quote the URL, which has the holder ID.
		refusal = Error{Detail: "the response is not from a coord gateway"}
	}
	refusal.Status = r.status
	return &refusal
}

// isMissing tells a missing znode from a proxy's 404.
func (r *response) isMissing() bool {
	return r.status == http.StatusNotFound && strings.HasSuffix(r.etag, `"missing"`)
}

// do tries the gateways in turn until one answers or ctx is done.
// Every request in this file is safe to repeat.
func (c *Client) do(ctx context.Context, req request) (*response, error) {
	return c.doFrom(ctx, req, c.current.Load(), new(int32))
}

// doFrom is like do. It begins with the gateway at index, and stores the index
// of each attempt in tried.
func (c *Client) doFrom(ctx context.Context, req request, index int32, tried *int32) (*response, error) {
	count := int32(len(c.gateways))
	for attempt := int32(1); ctx.Err() == nil; attempt++ {
		*tried = index
		res, err := c.send(ctx, *c.gateways[index], req)
		if err == nil {
			return res, nil
		}
		if ctx.Err() != nil {
			break
		}
		c.config.Logger.Printf("coord: retrying %s %s: %s: %v", req.method, req.path, c.gateways[index].Host, err)
		next := (index + 1) % count
		c.current.CompareAndSwap(index, next)
		index = next
		if attempt%count == 0 {
			sleep(ctx, retryPause)
		}
	}
	return nil, ctx.Err()
}

// send makes one attempt. An error means that another attempt may succeed.
func (c *Client) send(ctx context.Context, target url.URL, req request) (*response, error) {
	ctx, cancel := context.WithTimeout(ctx, req.wait+c.timeout)
	defer cancel()
	target.Path += req.path
	target.RawQuery = req.query()
	httpReq, err := http.NewRequestWithContext(ctx, req.method, target.String(), strings.NewReader(req.body))
	if err != nil {
		return nil, err
	}
	if c.config.User != "" {
		httpReq.SetBasicAuth(c.config.User, c.config.Password)
	}
	if req.etag != "" {
		httpReq.Header.Set("If-None-Match", req.etag)
	}
	sent := time.Now()
	// An http.Client would follow redirects, and put the holder ID in its errors.
	httpRes, err := c.transport.RoundTrip(httpReq)
	if err != nil {
		return nil, err
	}
	defer httpRes.Body.Close()
	body, err := io.ReadAll(httpRes.Body)
	if err != nil {
		return nil, err
	}
	res := &response{status: httpRes.StatusCode, etag: httpRes.Header.Get("ETag"), body: body, sent: sent}
	switch res.status {
	case http.StatusRequestTimeout, http.StatusTooManyRequests, http.StatusInternalServerError,
		http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		return nil, res.refusal()
	}
	return res, nil
}

func resource(kind, path string) string {
	return "/v1/" + kind + "/" + strings.TrimPrefix(path, "/")
}

func sleep(ctx context.Context, duration time.Duration) {
	timer := time.NewTimer(duration)
	defer timer.Stop()
	select {
	case <-ctx.Done():
	case <-timer.C:
	}
}
