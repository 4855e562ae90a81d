from urllib.request import urlopen


def page(shop):
    with urlopen(shop.service("web").url(8000), timeout=6) as answer:
        return answer.read().decode()


def test_the_page_works_while_the_stock_service_hangs(mesita_project):
    outage = mesita_project.link("web", "stock").hang()
    assert page(mesita_project) == "in stock: unknown\n"
    outage.heal()
    assert page(mesita_project) == "in stock: 3\n"
