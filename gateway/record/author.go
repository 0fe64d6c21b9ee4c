package record

import "context"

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

// By returns v with the tag of an author, or v itself for nil.
func (v Version) By(author Author) Version {
	if author != nil {
		v.Writer ^= author.Tag()
	}
	return v
}
