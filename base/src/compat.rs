//! Former names of public items, kept so that existing programs compile.

impl<T: Send + Sync + 'static> crate::Reloadable<T> {
    /// The former name of [`Reloadable::watch`].
    #[doc(hidden)]
    pub fn follow<R: Fn(Option<&str>) + Send>(
        &self,
        report: R,
    ) -> impl Future<Output = ()> + Send + use<T, R> {
        self.watch(report)
    }
}
