# shellcheck shell=bash
# Sourced by packaging/release: the Helm chart, and its default output for users without Helm.
# shellcheck disable=SC2154 # packaging/release sets the variables.

# The digests go into an annotation instead of the values. There, `helm upgrade --reuse-values` would keep the images of
# the previous version, and a digest would override the tag that a user sets.
pack_chart() {
    local chart=$work/quorate binary
    cp -r charts/quorate "$chart"
    cp LICENSE "$chart"
    {
        echo "  quorate.dev/image-digests: |"
        for binary in quorate-agent quorate-operator; do
            echo "    $(repository_of $binary): ${image_digest[$binary]}"
        done
    } >"$work/annotation"
    sed -i '/^annotations:$/r /dev/stdin' "$chart/Chart.yaml" <"$work/annotation"
    if [[ $registry ]]; then
        # The client image of `helm test` is not part of a release, so it stays on Docker Hub.
        sed -i -e "/^image:/,/^$/s|^  registry: .*|  registry: \"$registry\"|" \
            -e '/^tests:/,/^$/s|^    registry: ""|    registry: docker.io|' "$chart/values.yaml"
    fi
    find "$chart" -exec touch --date "@$SOURCE_DATE_EPOCH" {} +
    helm package "$chart" --version "$version" --app-version "$version" --destination "$work/files" >/dev/null
}

write_install_manifest() {
    local oldest
    # Without a cluster, Helm assumes a Kubernetes version of its own choice, which the chart may reject.
    oldest=$(sed -n 's/^kubeVersion: ">=\([0-9.]*\).*/\1/p' charts/quorate/Chart.yaml)
    {
        cat <<END
# Quorate $version: the operator, its CRDs and the admission policy. Install or upgrade with
#
#   kubectl apply --server-side -f install.yaml
#
# \`kubectl delete -f install.yaml\` also deletes the CRDs, and with them every group.
apiVersion: v1
kind: Namespace
metadata:
  name: quorate
END
        helm template quorate "$work/files/quorate-$version.tgz" --namespace quorate --kube-version "$oldest" \
            --set-string "image.registry=${registry:-registry.invalid}" |
            sed 's|^\( *app.kubernetes.io/managed-by:\) Helm$|\1 kubectl|'
    } >"$work/files/install.yaml"
}
