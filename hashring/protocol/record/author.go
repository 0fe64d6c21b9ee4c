package record

import (
	"context"
	"fmt"
	"strconv"
)

// An Author is the client for which a gateway writes. Its tag is mixed into the Writer of each
// version, so that history can name the client, and records need no field for that. Versions stay
// unique, because a Clock never gives a time twice under one Writer.
type Author interface {
	// Tag returns a number that is random, and the same for all writes of the client.
	Tag() uint64
	// Writes is called before a change of the client is sent under v. It must not block.
	Writes(v Version)
}

// AuthorKey is the key under which a context has the Author of the writes that are made with it.
type AuthorKey struct{}

// AuthorOf returns the Author of a context, nil for none.
func AuthorOf(ctx context.Context) Author {
	author, _ := ctx.Value(AuthorKey{}).(Author)
	return author
}

// WithoutAuthor returns the context for a write that a request causes, but hasn't asked for.
func WithoutAuthor(ctx context.Context) context.Context {
	return context.WithValue(ctx, AuthorKey{}, nil)
}

// AsCopy returns the context for writes that copy the values of another store. Their versions say so: see IsCopy.
func AsCopy(ctx context.Context) context.Context {
	return context.WithValue(ctx, AuthorKey{}, copier{})
}

// A copier is the Author of AsCopy. Its tag replaces the upper half of a Writer.
type copier struct{}

const lowerHalf = 1<<32 - 1

func (copier) Tag() uint64    { return 0xc0b1ed00 << 32 }
func (copier) Writes(Version) {}

// IsCopy reports whether v was made under AsCopy. That also holds for one in 2^32 of all other writers.
func (v Version) IsCopy() bool { return v.Writer&^lowerHalf == copier{}.Tag() }

// AsMirror returns the context for the steps of a mirror. Their versions say so, and still name their author: see
// IsMirrored.
func AsMirror(ctx context.Context) context.Context {
	return context.WithValue(ctx, AuthorKey{}, mirrorer{AuthorOf(ctx)})
}

// A mirrorer is the Author of AsMirror. mirrorMark replaces the upper half of the Writer that client would get.
type mirrorer struct {
	client Author // may be nil
}

const mirrorMark = 0x312202ed << 32

func (m mirrorer) Tag() uint64 {
	if m.client == nil {
		return 0
	}
	return m.client.Tag()
}

func (m mirrorer) Writes(v Version) {
	if m.client != nil {
		m.client.Writes(v)
	}
}

// IsMirrored reports whether v was made under AsMirror. That also holds for one in 2^32 of all other writers.
func (v Version) IsMirrored() bool { return v.Writer&^lowerHalf == mirrorMark }

// A Run is a random number by which a client tells the writes of one job from all others, also from those of clients with
// the same address and token. It replaces the lower half of their Writer, at any gateway. 0 stands for no run.
type Run uint32

// RunHeader has the Run of a request, as Run.String writes it.
const RunHeader = "Ringkv-Run"

// String returns eight hexadecimal digits.
func (r Run) String() string { return fmt.Sprintf("%08x", uint32(r)) }

// ParseRun reads the text of Run.String. It returns 0 for any other text.
func ParseRun(text string) Run {
	if len(text) != 8 {
		return 0
	}
	number, _ := strconv.ParseUint(text, 16, 32) // 0 after an error
	return Run(number)
}

// Made reports whether v was made under InRun with r. That also holds for one in 2^32 of all other writers.
func (r Run) Made(v Version) bool { return r != 0 && Run(v.Writer&lowerHalf) == r }

// InRun returns the context for the writes of a run. Its Author learns their versions as WithoutRun returns them, so all
// runs of a client count as one writer there.
func InRun(ctx context.Context, client Author, r Run) context.Context {
	return context.WithValue(ctx, AuthorKey{}, runner{client, r})
}

// WithoutRun returns the part of a Writer that doesn't depend on its Run.
func WithoutRun(writer uint64) uint64 { return writer &^ lowerHalf }

// A runner is the Author of InRun.
type runner struct {
	Author
	run Run
}

func (r runner) Writes(v Version) { r.Author.Writes(Version{v.HLC, WithoutRun(v.Writer)}) }

// By returns v with the tag of an author, or v itself for nil.
func (v Version) By(author Author) Version {
	switch author := author.(type) {
	case nil:
	case copier:
		v.Writer = v.Writer&lowerHalf | author.Tag()
	case mirrorer:
		v.Writer = (v.Writer^author.Tag())&lowerHalf | mirrorMark
	case runner:
		v.Writer = WithoutRun(v.Writer^author.Tag()) | uint64(author.run)
	default:
		v.Writer ^= author.Tag()
	}
	return v
}
