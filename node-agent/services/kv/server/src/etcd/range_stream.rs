//! `KV.RangeStream` of etcd 3.7: a range in pieces, all read at one revision. Merged, they equal the response of `Range`.

use std::convert::Infallible;

use etcd_api::etcdserverpb::{RangeRequest, ResponseHeader};
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use kv_core::Key;
use kv_core::etcd::{Found, Range};
use tonic::body::Body;
use tonic::codec::CompressionEncoding;
use tonic::metadata::MetadataMap;
use tonic::server::{Grpc, ServerStreamingService};
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;

use crate::etcd::errors::status;
use crate::etcd::service::{EtcdService, reported};
use crate::etcd::{large, requests};
use crate::requests::reads::Fetched;
use crate::transport::outgoing::Outgoing;
use crate::transport::outgoing::protobuf::streamed_all;

pub(crate) const PATH: &str = "/etcdserverpb.KV/RangeStream";

/// Serves the call. The generated server has only the calls of etcd 3.6, which is the version that members report.
pub(crate) async fn serve(
    service: EtcdService,
    request: hyper::Request<Body>,
) -> Result<hyper::Response<Body>, Infallible> {
    let grpc =
        Grpc::new(ProstCodec::<(), RangeRequest>::default()).accept_compressed(CompressionEncoding::Gzip);
    let mut grpc = grpc.max_decoding_message_size(service.request_bytes_max());
    Ok(grpc.server_streaming(RangeStream(service), request).await)
}

struct RangeStream(EtcdService);

impl ServerStreamingService<RangeRequest> for RangeStream {
    type Future = BoxFuture<'static, Result<Response<Self::ResponseStream>, Status>>;
    type Response = ();
    type ResponseStream = BoxStream<'static, Result<(), Status>>;

    fn call(&mut self, request: Request<RangeRequest>) -> Self::Future {
        Box::pin(begin(self.0.clone(), request))
    }
}

async fn begin(
    service: EtcdService,
    request: Request<RangeRequest>,
) -> Result<Response<BoxStream<'static, Result<(), Status>>>, Status> {
    let mut rest = requests::range(request.get_ref())?;
    if rest.order.is_some() {
        return Err(Status::unimplemented(
            "RangeStream does not support custom sort orders",
        ));
    }
    if (rest.modified, rest.created) != ((0, 0), (0, 0)) {
        return Err(Status::unimplemented(
            "RangeStream does not support revision filters",
        ));
    }
    let caller = service
        .begin_read(request.metadata(), request.get_ref().serializable)
        .await?;
    let first = service
        .handles
        .reads
        .page(&rest, caller.requester())
        .await
        .map_err(status)?;
    if rest.revision == 0 {
        rest.revision = first.revision;
    }
    let reader = Reader {
        header: service.header(reported(first.revision)),
        service,
        metadata: request.into_parts().0,
        rest,
        count: first.value.count,
    };
    let pieces = stream::try_unfold((Some(reader), Some(first)), |(reader, page)| async move {
        let Some(reader) = reader else { return Ok(None) };
        let page = match page {
            Some(first) => first,
            None => reader.next_page().await?,
        };
        let (piece, reader) = reader.encode(page);
        Ok(Some((piece, (reader, None))))
    });
    Ok(streamed_all(pieces.boxed()))
}

/// The state of a stream between two pieces.
struct Reader {
    service: EtcdService,
    metadata: MetadataMap,
    header: ResponseHeader,
    /// The keys that have not been sent.
    rest: Range,
    /// The number of keys in the whole range.
    count: u64,
}

impl Reader {
    /// Each page has its own deadline, and is checked against the client's current rights. It needs no quorum, because this
    /// member has applied the revision.
    async fn next_page(&self) -> Result<Fetched<Found>, Status> {
        let caller = self.service.caller(&self.metadata)?.local();
        self.service
            .handles
            .reads
            .page(&self.rest, caller.requester())
            .await
            .map_err(status)
    }

    /// Encodes a `RangeStreamResponse`. Also returns this reader, unless that is the last piece.
    fn encode(
        mut self,
        Fetched {
            value: mut page,
            reserved,
            ..
        }: Fetched<Found>,
    ) -> (Outgoing, Option<Self>) {
        let length = page.pairs.len() as u64;
        let continues_after = page
            .pairs
            .last()
            .filter(|_| page.more && length != self.rest.limit);
        // Appending a zero byte gives the next possible key.
        let next = continues_after.map(|last| Key::from(&[&last.key[..], &[0]].concat()[..]));
        page.count = self.count;
        let mut piece = Outgoing::default();
        piece.nested(
            1,
            match next {
                Some(_) => large::with_pairs(&(), 2, page.pairs),
                None => large::found(page, self.header),
            },
        );
        let piece = self.service.holding(piece, reserved);
        let reader = next.map(|next| {
            (self.rest.span.key, self.rest.limit) = (next, self.rest.limit.saturating_sub(length));
            self
        });
        (piece, reader)
    }
}
